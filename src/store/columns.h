/* columns.h: column and index numbers of jobq's tables */
#ifndef JOBQ_COLUMNS_H
#define JOBQ_COLUMNS_H

/* Column numbers. The extension script (src/sql) creates the columns in the same order. */
enum
{
	Anum_job_id = 1,
	Anum_job_created,
	Anum_job_queue_id,
	Anum_job_max_attempts,
	Anum_job_priority,
	Anum_job_timeout,
	Anum_job_expires,
	Anum_job_name,
	Anum_job_group_key,
	Anum_job_unique_key,
	Anum_job_payload,
	Anum_job_headers,
	Anum_job_outdated,
	Anum_job_cancel_requested,
	Anum_job_after_dead,
	Anum_job_run_at,
	Anum_job_enqueued_by,
	Anum_job_group_lease,
	Anum_job_batch,
	Anum_job_returned,
	Anum_job_crashes,
	Anum_job_free_attempts,
	Anum_job_cost,
	Anum_job_dependent,
	Anum_job_awaited,
	Anum_job_left_token,
	Anum_job_no_handler,
	Anum_job_no_transaction,
	Anum_job_was_dead,
	Anum_job_unstarted,
	Anum_job_round,
	Anum_job_last_wait,
	Anum_job_payload_bytes,
	Anum_job_handler_attempts,
	Anum_job_yielded,
	Natts_job = Anum_job_yielded
};

enum
{
	Anum_dependency_job_id = 1,
	Anum_dependency_on_job,
	Anum_dependency_ended,
	Anum_dependency_since,
	Anum_dependency_queue_id,
	Natts_dependency = Anum_dependency_queue_id
};
enum
{
	Anum_unresolved_seq = 1,
	Anum_unresolved_job_id,
	Anum_unresolved_from_job,
	Anum_unresolved_cancels,
	Anum_unresolved_since,
	Natts_unresolved = Anum_unresolved_since
};
enum
{
	Anum_member_batch = 1,
	Anum_member_job_id,
	Anum_member_check_at,
	Anum_member_in_after,
	Anum_member_child,
	Anum_member_unknown,
	Anum_member_queue_id,
	Natts_member = Anum_member_queue_id
};
enum
{
	Anum_outcome_job_id = 1,
	Anum_outcome_ended,
	Anum_outcome_check_at,
	Anum_outcome_queue_id,
	Anum_outcome_state,
	Anum_outcome_enqueued_by,
	Anum_outcome_name,
	Anum_outcome_result,
	Anum_outcome_error,
	Anum_outcome_revived,
	Anum_outcome_started,
	Anum_outcome_stopped,
	Natts_outcome = Anum_outcome_stopped
};
enum
{
	Anum_job_command_job_id = 1,
	Anum_job_command_check_at,
	Anum_job_command_queue_id,
	Anum_job_command_warnings,
	Anum_job_command_role,
	Anum_job_command_defined_by,
	Anum_job_command_search_path,
	Anum_job_command_command,
	Anum_job_command_warning,
	Natts_job_command = Anum_job_command_warning
};
enum
{
	Anum_ready_seq = 1,
	Anum_ready_job_id,
	Anum_ready_queue_id,
	Anum_ready_attempt,
	Anum_ready_lane,
	Anum_ready_priority,
	Anum_ready_job_tid,
	Anum_ready_group_id,
	Anum_ready_from_group_seq,
	Anum_ready_since,
	Anum_ready_leases,
	Anum_ready_bytes,
	Natts_ready = Anum_ready_bytes
};
enum
{
	Anum_delayed_visible_at = 1,
	Anum_delayed_job_id,
	Anum_delayed_queue_id,
	Anum_delayed_attempt,
	Anum_delayed_priority,
	Anum_delayed_job_tid,
	Anum_delayed_group_id,
	Anum_delayed_from_group_seq,
	Anum_delayed_suspended,
	Anum_delayed_leases,
	Anum_delayed_recheck_xid,
	Anum_delayed_recheck_ms,
	Natts_delayed = Anum_delayed_recheck_ms
};
enum
{
	Anum_lease_token = 1,
	Anum_lease_started,
	Anum_lease_lease_until,
	Anum_lease_deadline,
	Anum_lease_cancel,
	Anum_lease_queue_id,
	Anum_lease_job_ids,
	Anum_lease_job_tids,
	Anum_lease_attempts,
	Anum_lease_worker,
	Anum_lease_group_id,
	Anum_lease_group_seqs,
	Anum_lease_draining,
	Anum_lease_lane,
	Anum_lease_session,
	Anum_lease_return_seq,
	Anum_lease_length,
	Anum_lease_drain_told,
	Anum_lease_extended_late,
	Anum_lease_crashes,
	Anum_lease_holder,
	Anum_lease_claim_id,
	Anum_lease_handler_attempts,
	Anum_lease_handler_timeout,
	Natts_lease = Anum_lease_handler_timeout
};
enum
{
	Anum_job_group_id = 1,
	Anum_job_group_queue_id,
	Anum_job_group_group_key,
	Natts_job_group = Anum_job_group_group_key
};
enum
{
	Anum_group_backlog_group_id = 1,
	Anum_group_backlog_group_seq,
	Anum_group_backlog_version,
	Anum_group_backlog_job_id,
	Anum_group_backlog_attempt,
	Anum_group_backlog_priority,
	Anum_group_backlog_job_tid,
	Anum_group_backlog_since,
	Anum_group_backlog_crashes,
	Anum_group_backlog_not_before,
	Anum_group_backlog_suspended,
	Anum_group_backlog_timeout,
	Natts_group_backlog = Anum_group_backlog_timeout
};
enum
{
	Anum_blocked_group_group_id = 1,
	Anum_blocked_group_queue_id,
	Anum_blocked_group_priority,
	Anum_blocked_group_reason,
	Anum_blocked_group_since,
	Anum_blocked_group_from_group_seq,
	Anum_blocked_group_dead_job,
	Anum_blocked_group_dead_group_seq,
	Natts_blocked_group = Anum_blocked_group_dead_group_seq
};
enum
{
	Anum_group_use_group_id = 1,
	Anum_group_use_version,
	Anum_group_use_started,
	Anum_group_use_ended,
	Anum_group_use_queue_id,
	Anum_group_use_parked,
	Anum_group_use_partial,
	Anum_group_use_heads,
	Natts_group_use = Anum_group_use_heads
};
enum
{
	Anum_group_setting_queue_id = 1,
	Anum_group_setting_group_key,
	Anum_group_setting_weight,
	Anum_group_setting_lease,
	Anum_group_setting_rate_limit,
	Anum_group_setting_rate_interval,
	Anum_group_setting_paused,
	Anum_group_setting_concurrency,
	Natts_group_setting = Anum_group_setting_concurrency
};
enum
{
	Anum_group_rate_queue_id = 1,
	Anum_group_rate_group_key,
	Anum_group_rate_next_at,
	Anum_group_rate_cost,
	Natts_group_rate = Anum_group_rate_cost
};
enum
{
	Anum_unique_window_queue_id = 1,
	Anum_unique_window_unique_key,
	Anum_unique_window_job_id,
	Anum_unique_window_until,
	Anum_unique_window_since,
	Anum_unique_window_name,
	Natts_unique_window = Anum_unique_window_name
};
enum
{
	Anum_history_expiry_part = 1,
	Anum_history_expiry_expiry,
	Natts_history_expiry = Anum_history_expiry_expiry
};
enum
{
	Anum_lost_job_job_id = 1,
	Anum_lost_job_queue_id,
	Anum_lost_job_found,
	Natts_lost_job = Anum_lost_job_found
};
enum
{
	Anum_once_record_key = 1,
	Anum_once_record_created,
	Anum_once_record_expires,
	Anum_once_record_done,
	Anum_once_record_result,
	Anum_once_record_role,
	Anum_once_record_queues
};
enum
{
	Anum_failure_job_id = 1,
	Anum_failure_at,
	Anum_failure_attempt,
	Anum_failure_error,
	Anum_failure_token,
	Anum_failure_started,
	Anum_failure_worker,
	Anum_failure_is_free,
	Anum_failure_queue_id,
	Anum_failure_retry_at,
	Natts_failure = Anum_failure_retry_at
};
enum
{
	Anum_step_job_id = 1,
	Anum_step_kind,
	Anum_step_name,
	Anum_step_token,
	Anum_step_at,
	Anum_step_until,
	Anum_step_outcome,
	Anum_step_value,
	Anum_step_bytes,
	Anum_step_wait,
	Anum_step_started,
	Anum_step_signal,
	Anum_step_unique_key,
	Anum_step_names,
	Anum_step_queue_id,
	Anum_step_attempt,
	Natts_step = Anum_step_attempt
};
enum
{
	Anum_dead_letter_id = 1,
	Anum_dead_letter_created,
	Anum_dead_letter_died,
	Anum_dead_letter_queue_id,
	Anum_dead_letter_attempt,
	Anum_dead_letter_max_attempts,
	Anum_dead_letter_priority,
	Anum_dead_letter_timeout,
	Anum_dead_letter_expires,
	Anum_dead_letter_reason,
	Anum_dead_letter_last_error,
	Anum_dead_letter_name,
	Anum_dead_letter_group_key,
	Anum_dead_letter_unique_key,
	Anum_dead_letter_payload,
	Anum_dead_letter_headers,
	Anum_dead_letter_failures,
	Anum_dead_letter_outdated,
	Anum_dead_letter_enqueued_by,
	Anum_dead_letter_token,
	Anum_dead_letter_started,
	Anum_dead_letter_worker,
	Anum_dead_letter_group_lease,
	Anum_dead_letter_batch,
	Anum_dead_letter_steps,
	Anum_dead_letter_crashes,
	Anum_dead_letter_free_attempts,
	Anum_dead_letter_cost,
	Anum_dead_letter_log,
	Anum_dead_letter_dependent,
	Anum_dead_letter_awaited,
	Anum_dead_letter_left_token,
	Anum_dead_letter_round,
	Anum_dead_letter_handler_attempts,
	Natts_dead_letter = Anum_dead_letter_handler_attempts
};
enum
{
	Anum_history_id = 1,
	Anum_history_token,
	Anum_history_created,
	Anum_history_started,
	Anum_history_finished,
	Anum_history_expiry,
	Anum_history_queue_id,
	Anum_history_attempt,
	Anum_history_max_attempts,
	Anum_history_priority,
	Anum_history_state,
	Anum_history_name,
	Anum_history_group_key,
	Anum_history_unique_key,
	Anum_history_worker,
	Anum_history_payload,
	Anum_history_headers,
	Anum_history_result,
	Anum_history_progress,
	Anum_history_failures,
	Anum_history_enqueued_by,
	Anum_history_batch,
	Anum_history_steps,
	Anum_history_crashes,
	Anum_history_cost,
	Anum_history_log,
	Anum_history_given_attempts,
	Anum_history_given_cost,
	Anum_history_timeout,
	Anum_history_group_lease,
	Anum_history_dependent,
	Anum_history_round,
	Anum_history_cancelled_by,
	Natts_history = Anum_history_cancelled_by
};

/* Per-table index numbers. The order must match table_names in installation.c. */
enum
{
	INDEX_JOB_PKEY = 0,
	INDEX_JOB_UNIQUE_KEY,
	INDEX_JOB_EXPIRES,
	INDEX_JOB_OUTGOING,
	INDEX_JOB_UNRUNNABLE,
	INDEX_READY_SCAN = 0,
	INDEX_READY_JOB,
	INDEX_DELAYED_DUE = 0,
	INDEX_DELAYED_JOB,
	INDEX_LEASE_PKEY = 0,
	INDEX_LEASE_UNTIL,
	INDEX_LEASE_HOLDER,
	INDEX_FAILURE_JOB = 0,
	INDEX_FAILURE_QUEUE,
	INDEX_STEP_PKEY = 0,
	INDEX_STEP_QUEUE,
	INDEX_DEAD_LETTER_PKEY = 0,
	INDEX_DEAD_LETTER_QUEUE_ID,
	INDEX_DEAD_LETTER_DIED,
	INDEX_DEAD_LETTER_ERROR,
	INDEX_DEAD_LETTER_KEY,
	INDEX_DEAD_LETTER_OPEN,
	INDEX_DEAD_LETTER_SCHEDULE,
	INDEX_HISTORY_ID = 0,
	INDEX_HISTORY_QUEUE,
	INDEX_HISTORY_FAILED,
	INDEX_QUEUE_PKEY = 0,
	INDEX_QUEUE_NAME,
	INDEX_JOB_GROUP_PKEY = 0,
	INDEX_JOB_GROUP_KEY,
	INDEX_GROUP_BACKLOG_ORDER = 0,
	INDEX_GROUP_BACKLOG_JOB,
	INDEX_BLOCKED_GROUP_PKEY = 0,
	INDEX_BLOCKED_GROUP_SINCE,
	INDEX_GROUP_USE_VERSION = 0,
	INDEX_GROUP_SETTING_PKEY = 0,
	INDEX_GROUP_RATE_KEY = 0,
	INDEX_COOL_DOWN_KEY = 0,
	INDEX_UNIQUE_WINDOW_PKEY = 0,
	INDEX_UNIQUE_WINDOW_UNTIL,
	INDEX_ONCE_RECORD_PKEY = 0,
	INDEX_DEPENDENCY_PKEY = 0,
	INDEX_DEPENDENCY_ON,
	INDEX_DEPENDENCY_QUEUE,
	INDEX_DEPENDENCY_FAILED,
	INDEX_UNRESOLVED_SEQ = 0,
	INDEX_MEMBER_PKEY = 0,
	INDEX_MEMBER_JOB,
	INDEX_OUTCOME_JOB = 0,
	INDEX_OUTCOME_CHECK_AT,
	INDEX_OUTCOME_BAD_RUN,
	INDEX_JOB_COMMAND_PKEY = 0
};

#endif
