/*-------------------------------------------------------------------------
 *
 * dependency_resolve.c
 *		Makes pending jobs ready, or cancels them, when the jobs that they wait for have ended.
 *
 * dependency_resolve() does this just before the commit of the transaction that has ended the jobs.
 * It also cancels the members of cancelled jobs, since each of the two can cause the other.
 *
 * If several transactions end the dependencies of one job at the same time, none of them sees yet
 * what the others do. But exactly one of them must resolve the job: the one that deletes its last
 * row in jobq_internal.dependency. To find out which one this is, they lock jobs (job_lock.c).
 *
 * A transaction does not know at first which locks it needs, because it has to read the
 * dependents from the table. And it can take them only in ascending order. So it works in
 * rounds. Each round takes a new snapshot, and does as much as its locks allow. If it
 * finds that more locks are needed, the transaction unlocks all of them and locks the larger set.
 * The next round repeats every search, because other transactions may have had the locks in
 * between. When nothing new comes up, resolve_all() makes the jobs ready that have no dependency
 * left.
 *
 * Other commits wait for the locks, so the work of one commit is limited. What exceeds a limit
 * goes into jobq_internal.unresolved, and commits of the scheduler do it (resolve_dependents.c).
 * The scheduler does not wait for locks, and writes such rows for the jobs that it cannot lock.
 *
 * dependencies.md in this directory has the steps of a round, and the rules of this protocol with
 * the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/debug.h"
#include "jobs/cancel.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_note.h"
#include "jobs/leaving.h"
#include "jobs/transition.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "jobs/workflows/outcome.h"
#include "store/ids_and_tokens.h"
#include "transaction/job_lock.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/* The limits of one commit. Each allows some tens of milliseconds of work. */
#define MAX_ENDED 10000     /* jobs whose dependents it searches */
#define MAX_UNSURE 1000     /* dependencies that it looks up */
#define MAX_DEPENDENTS 1000 /* jobs that it may resolve */
#define MAX_MEMBERS 1000    /* members of cancelled jobs that it looks at */
#define MAX_PARENTS 2000    /* cancelled jobs whose members it searches */
#define MAX_ROWS 10000      /* rows of jobq_internal.dependency that it changes */
#define MAX_LOOKS 10000 /* looks at a job in all rounds; after that, a cascade does not continue */
/* The jobs stay locked while groups are written. With more notes on them, all limits are 0. */
#define MAX_GROUP_NOTES 2000

/* The id from which on all dependents of a job are meant. */
#define FIRST_JOB 1

/* A job that has ended. Other jobs may wait for it. */
typedef struct Ended
{
	int64 id;
	int64 from_job;    /* dependents with smaller ids know of the end already */
	int64 rest;        /* the first dependent that the last round has left; 0: none */
	int note;          /* the note whose outcome is to be kept if the job was named; or -1 */
	Outcome outcome;   /* OUTCOME_NONE: the job is live again after a redrive */
	CommandId died_in; /* as in DependencyNote */
	int64 revived;     /* see outcome_revive(); 0: never; -1: not looked up yet */
	JobLockMode mode;  /* the lock that the search for its dependents needs */
	bool refused;      /* see leave_refused() */
} Ended;

/* A job whose members must be cancelled. */
typedef struct Parent
{
	int64 id;
	int64 rest;        /* the last round has reached a limit at this member; 0: it has not */
	int64 since;       /* as in DependencyNote */
	bool may_be_batch; /* it can get members while it is not locked exclusively */
} Parent;

/* A member that was cancelled, spared or found locked. */
typedef struct Member
{
	int64 id;    /* hash key */
	int64 since; /* of the latest cancellation that has reached it */
} Member;

/*
 * A dependency that another transaction has enqueued. It had not completed at the call, but may
 * have ended since.
 */
typedef struct Unsure
{
	int64 id;       /* hash key */
	int64 from_job; /* as in Ended */
	bool has_ended; /* at the last look; it is in the list "ended" then */
	int ended_index;
	JobLockMode mode;
} Unsure;

/* A job that waits for others, or has done so. */
typedef struct Dependent
{
	int64 id;         /* hash key */
	int64 near;       /* a dependency; the search for others begins there */
	int unprocessed;  /* rows that this round must leave, because the job is not locked */
	AfterDead policy; /* see policy_of() */
	bool policy_read; /* policy is valid in this round */
	bool exclusive;   /* the job must be locked exclusively */
	bool left;        /* the job does not wait any more, so all its rows must be deleted */
	bool replaced;    /* this transaction has replaced one of its rows */
	bool close;       /* the job is a batch that was closed */
	bool joined;      /* the job is a batch with a new member, so it must still be pending */
	bool refused;     /* see leave_refused() */
} Dependent;

SchedulerCommit scheduler_commit;

/* The jobs that have ended. The list is static, so that it keeps its memory. */
static NoteList ended = {NULL, sizeof(Ended), 0, 0};

#define ENDED(i) (&((Ended *) ended.items)[i])

/* What dependency_resolve() works with. */
typedef struct Resolution
{
	HTAB *dependents;
	HTAB *unsure;
	List *parents;
	HTAB *members;   /* NULL without parents */
	int notes_read;  /* number of notes read so far */
	int rows;        /* number of rows changed so far */
	int unprocessed; /* number of rows that this round has left for the next one */
	int left;        /* number of rows written for resolve_dependents.c */
	int64 looks;     /* see MAX_LOOKS */
	JobLocks locks;  /* of this round */
	bool unlimited;  /* nothing may be left to the scheduler */
	bool no_time;    /* see MAX_GROUP_NOTES */
	bool refused;    /* see leave_refused() */
	bool stable;     /* no other round is needed */
	JobTables tables;
	StoreTable *dependency;
	StoreTable *member;
	Snapshot snapshot;   /* of this round */
	TupleTableSlot *job; /* for the row of a job */
	StoreTable *unresolved;
	OutcomeSearch search;
} Resolution;

/* Creates a hash table whose keys are ids of jobs. */
static HTAB *
create_job_hash(const char *name, Size entrysize)
{
	HASHCTL ctl = {.keysize = sizeof(int64), .entrysize = entrysize, .hcxt = CurrentMemoryContext};

	return hash_create(name, 64, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Returns true if a dependent is locked: exclusively, or in any mode. */
static bool
has_lock(const Resolution *res, int64 id, bool exclusively)
{
	return job_locks_have(&res->locks, id, exclusively ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/* Returns the entry of a dependent. A new entry makes another round necessary. */
static Dependent *
get_dependent(Resolution *res, int64 id)
{
	bool found;
	Dependent *d = hash_search(res->dependents, &id, HASH_ENTER, &found);

	if (!found)
	{
		memset(d, 0, sizeof(*d));
		d->id = d->near = id;
		res->stable = false;
	}
	return d;
}

/* Returns true if an amount of work is below its limit. */
static bool
below(const Resolution *res, int64 amount, int64 limit)
{
	return res->unlimited || (amount < limit && !res->no_time);
}

/* Returns true if the commit has an entry for a dependent, or may add one. */
static bool
has_room_for(Resolution *res, int64 id)
{
	return below(res, hash_get_num_entries(res->dependents), MAX_DEPENDENTS) ||
		   hash_search(res->dependents, &id, HASH_FIND, NULL) != NULL;
}

/* Writes a row for resolve_dependents.c. For since, see leave_rest(). */
static void
write_unresolved(Resolution *res, int64 id, int64 from_job, int64 since)
{
	int64 seq = id_allocate(installation_db());

	store_unresolved_insert(store_open_once(&res->unresolved, TABLE_UNRESOLVED), seq, id, from_job,
							false, Min(since, seq));
	res->left++;
	tell_scheduler(TASK_RESOLVE_DEPENDENTS, DT_NOBEGIN);
}

/*
 * Leaves a job to the scheduler: its dependents from the id from_job on, or with 0 the job as a
 * dependent. This needs no lock, because the scheduler takes it when this commit is visible.
 */
static void
leave_unresolved(Resolution *res, int64 id, int64 from_job)
{
	write_unresolved(res, id, from_job, 0);
}

/* Does the same for a job that may have ended. */
static void
leave_unsure(Resolution *res, int64 id, int64 from_job)
{
	Snapshot snapshot = store_snapshot();

	/* This keeps the outcome, which the history may lose before the scheduler looks. */
	(void) outcome_find(&res->search, snapshot, id);
	store_snapshot_done(snapshot);
	leave_unresolved(res, id, from_job);
}

/*
 * Deletes a row, unless it is locked: by another transaction that has ended the same job, or by
 * hand. Then the scheduler checks the job after this commit, and the result is false.
 */
static bool
delete_row(Resolution *res, const Dependency *row)
{
	ItemPointerData tid = row->tid;
	TM_Result result = store_delete(res->dependency, &tid, false);

	/* A dead job can end again in the same transaction. The next round sees its new row. */
	if (result == TM_SelfModified)
		res->stable = false;
	else if (result != TM_Ok)
		tell_scheduler(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
	return result == TM_Ok;
}

static void
add_ended(Resolution *res, Ended job)
{
	*(Ended *) note_list_add(&ended) = job;
	res->stable = false;
}

/* Reads the note that a job has ended, whose queue is watched. */
static void
read_ended(Resolution *res, DependencyNote *note)
{
	QueueInfo *queue = queue_by_id(note->queue_id);
	bool now = below(res, ended.n, MAX_ENDED) && below(res, res->looks, MAX_LOOKS);
	bool forgotten = queue == NULL || note->soon_forgotten || dependency_history_deleted;
	/*
	 * Another transaction will ask how the job has ended. If it finds nothing, the job was removed.
	 */
	bool keep = note->outcome != OUTCOME_DELETED &&
				(!now || (forgotten && dependency_may_be_named(note->slot)));

	if (keep)
		outcome_keep(&res->search.kept, note);
	if (now)
		add_ended(res, (Ended){.id = note->job,
							   .from_job = FIRST_JOB,
							   .note = keep || note->outcome_kept ? -1 : res->notes_read,
							   .outcome = note->outcome,
							   .died_in = note->died_in,
							   .revived = -1,
							   .mode = JOB_LOCK_END});
	else
		leave_unresolved(res, note->job, FIRST_JOB);
}

/*
 * Reads the note that a job may have ended. If it has, process_ended() finds its dependents.
 *
 * A commit that names the job answers only for its own dependents, so others can name it at the
 * same time. The scheduler stands in for a commit that has ended or named it without a lock.
 */
static void
read_unsure(Resolution *res, const DependencyNote *note)
{
	bool room = below(res, hash_get_num_entries(res->unsure), MAX_UNSURE);
	JobLockMode mode = note->kind == DEPENDENCY_NAMED ? JOB_LOCK_NAME : JOB_LOCK_EXCLUSIVE;
	bool known;
	Unsure *u = hash_search(res->unsure, &note->other, room ? HASH_ENTER : HASH_FIND, &known);

	/* This covers all dependents from note->job on. */
	if (note->kind == DEPENDENCY_NAMED && (u == NULL || !known || note->job < u->from_job))
		outcome_skip_past_deaths(note->other, note->job);
	if (u == NULL)
		leave_unsure(res, note->other, note->job);
	else if (known)
	{
		u->from_job = Min(u->from_job, note->job);
		u->mode |= mode;
	}
	else
		*u = (Unsure){.id = note->other, .from_job = note->job, .mode = mode};
}

/* Deletes the row that keeps a batch open. */
static void
close_batch(Resolution *res, int64 id)
{
	Snapshot snapshot = store_snapshot();
	Dependency row;

	if (store_batch_is_open(res->dependency, snapshot, id, &row))
		(void) delete_row(res, &row);
	store_snapshot_done(snapshot);
}

/*
 * Reads a note about a dependent. The scheduler cannot check whether a batch has accepted a member,
 * so that is never left to it.
 */
static void
read_dependent(Resolution *res, const DependencyNote *note)
{
	Dependent *d;

	if (note->kind != DEPENDENCY_MEMBER && !has_room_for(res, note->job))
	{
		if (note->kind == DEPENDENCY_CLOSE)
			close_batch(res, note->job);
		leave_unresolved(res, note->job, 0);
		return;
	}
	d = get_dependent(res, note->job);
	if (note->other != 0)
		d->near = note->other;
	d->left |= note->kind == DEPENDENCY_LEFT;
	d->joined |= note->kind == DEPENDENCY_MEMBER;
	d->close |= note->kind == DEPENDENCY_CLOSE;
	d->exclusive |= d->left || d->close;
}

/* Has the scheduler cancel the members of a job from an id on, or with 0 the job itself. */
static void
leave_uncancelled(int64 id, int64 from_job, int64 since)
{
	dependency_cancel_later(id, from_job, since);
	tell_scheduler(TASK_CANCEL_MEMBERS, DT_NOBEGIN);
}

/* Reads the note that the members of a job must be cancelled. They are younger than the job. */
static void
read_parent(Resolution *res, const DependencyNote *note)
{
	Parent *parent;

	if (!res->unlimited && list_length(res->parents) >= MAX_PARENTS)
	{
		leave_uncancelled(note->job, note->job + 1, note->since);
		return;
	}
	if (res->members == NULL)
		res->members = create_job_hash("jobq members", sizeof(Member));
	parent = palloc(sizeof(Parent));
	*parent = (Parent){.id = note->job, .since = note->since, .may_be_batch = note->other != 0};
	res->parents = lappend(res->parents, parent);
}

/* Reads the notes that were added since the last round. */
static void
read_notes(Resolution *res)
{
	int32 queue_id = 0;
	bool watched = false;

	for (; res->notes_read < dependency_notes.n; res->notes_read++)
	{
		DependencyNote *note = DEPENDENCY_NOTE(res->notes_read);

		CHECK_FOR_INTERRUPTS();
		if (note->kind == DEPENDENCY_NAMED || note->kind == DEPENDENCY_UNSURE)
			read_unsure(res, note);
		else if (note->kind == DEPENDENCY_CANCEL)
			read_parent(res, note);
		else if (note->kind == DEPENDENCY_ENDED)
		{
			if (note->queue_id != queue_id)
				watched = dependency_is_watched(note);
			queue_id = note->queue_id;
			if (watched)
				read_ended(res, note);
		}
		else if (note->kind != DEPENDENCY_REVIVED)
			read_dependent(res, note);
	}
}

/*
 * Cancels the members of a job that no earlier round has seen, as far as the limits allow. *rows
 * counts the rows of jobq_internal.member that this round has read.
 */
static void
cancel_members_of(Resolution *res, Parent *parent, int *rows)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	Snapshot snapshot = store_snapshot();
	int64 spared = cancel_spared_from(snapshot, parent->id, parent->since);
	StoreScan scan;

	parent->rest = 0;
	store_members_scan(&scan, member, snapshot, parent->id, parent->id + 1);
	while (parent->rest == 0 && store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));
		Member *seen = hash_search(res->members, &id, HASH_FIND, NULL);

		CHECK_FOR_INTERRUPTS();
		if (id >= spared)
			break;
		if (seen && seen->since >= parent->since)
			continue;
		if (!res->unlimited &&
			((*rows)++ >= MAX_ROWS || hash_get_num_entries(res->members) >= MAX_MEMBERS))
			parent->rest = id;
		else if (!slot_flag(scan.slot, Anum_member_in_after))
		{
			seen = hash_search(res->members, &id, HASH_ENTER, NULL);
			seen->since = parent->since;
			if (!cancel_member_now(&res->tables, res->job, id, parent->since))
				leave_uncancelled(id, 0, parent->since);
		}
	}
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(member);
}

/*
 * Reads the new notes, and cancels members at all levels. Each round searches again, because a
 * batch can get members between two rounds.
 */
static void
read_notes_and_cancel(Resolution *res)
{
	int rows = 0;

	read_notes(res);
	for (int i = 0; i < list_length(res->parents); i++)
	{
		cancel_members_of(res, list_nth(res->parents, i), &rows);
		read_notes(res);
	}
}

/* Leaves to the scheduler what the last round has not reached, or may not have seen. */
static void
leave_rest(Resolution *res)
{
	for (int i = 0; i < ended.n; i++)
		if (ENDED(i)->rest != 0)
			leave_unresolved(res, ENDED(i)->id, ENDED(i)->rest);
	for (int i = 0; i < list_length(res->parents); i++)
	{
		const Parent *parent = list_nth(res->parents, i);

		/* A member may be joining. The scheduler searches again when it has the lock. */
		if (parent->may_be_batch && !has_lock(res, parent->id, true))
			write_unresolved(res, parent->id, 0, parent->since);
		if (parent->rest != 0)
			leave_uncancelled(parent->id, parent->rest, parent->since);
	}
}

/* Finds the locks that are needed for everything known by now. */
static void
find_locks(Resolution *res)
{
	HASH_SEQ_STATUS seq;
	Unsure *u;
	Dependent *d;

	for (int i = 0; i < ended.n; i++)
		if (!ENDED(i)->refused)
			job_locks_add(&res->locks, ENDED(i)->id, ENDED(i)->mode);
	hash_seq_init(&seq, res->unsure);
	while ((u = hash_seq_search(&seq)) != NULL)
		job_locks_add(&res->locks, u->id, u->mode);
	hash_seq_init(&seq, res->dependents);
	while ((d = hash_seq_search(&seq)) != NULL)
		if (!d->refused)
			job_locks_add(&res->locks, d->id, d->exclusive ? JOB_LOCK_EXCLUSIVE : JOB_LOCK_CHECK);
}

/*
 * Leaves the jobs whose locks the scheduler did not get to a later commit. That repeats all
 * searches for them, so it does not matter what earlier rounds have done. Later rounds skip them.
 */
static void
leave_refused(Resolution *res)
{
	int left_before = res->left;
	HASH_SEQ_STATUS seq;
	Unsure *u;
	Dependent *d;

	for (int i = 0; i < ended.n; i++)
	{
		Ended *e = ENDED(i);

		if (e->refused || job_locks_have(&res->locks, e->id, e->mode))
			continue;
		e->refused = true;
		if (e->note >= 0)
			outcome_keep(&res->search.kept, DEPENDENCY_NOTE(e->note));
		leave_unresolved(res, e->id, e->from_job);
	}
	hash_seq_init(&seq, res->unsure);
	while ((u = hash_seq_search(&seq)) != NULL)
	{
		if (job_locks_have(&res->locks, u->id, u->mode))
			continue;
		if (!u->has_ended)
			leave_unsure(res, u->id, u->from_job);
		(void) hash_search(res->unsure, &u->id, HASH_REMOVE, NULL);
	}
	hash_seq_init(&seq, res->dependents);
	while ((d = hash_seq_search(&seq)) != NULL)
	{
		Assert(!d->joined && !d->close); /* The scheduler changes no batch. */
		if (d->refused || has_lock(res, d->id, d->exclusive))
			continue;
		d->refused = true;
		leave_unresolved(res, d->id, 0);
	}
	res->refused |= res->left > left_before;
}

/* Takes the locks for the next round. A commit that hangs must not stop the scheduler. */
static void
lock_jobs(Resolution *res)
{
	find_locks(res);
	if (installation_db()->scheduler_pid == MyProcPid && !scheduler_commit.waits)
	{
		job_locks_try(&res->locks);
		leave_refused(res);
	}
	else
		job_locks_acquire(&res->locks);
}

/*
 * Finds the ticket of a pending job, and reads its row into res->job. Returns false if the job is
 * not pending any more.
 */
static bool
find_pending(Resolution *res, int64 id, QueueInfo **queue, Ticket *ticket)
{
	StoreTable *delayed = store_open_once(&res->tables.delayed, TABLE_DELAYED);

	if (!store_job_fetch(res->tables.job, res->snapshot, id, NULL, res->job))
		return false;
	*queue = queue_by_id(DatumGetInt32(slot_value(res->job, Anum_job_queue_id)));
	return *queue &&
		   store_ticket_find(TABLE_DELAYED, delayed, res->snapshot, id, (*queue)->id, 0, ticket) &&
		   TIMESTAMP_IS_NOEND(ticket->visible_at);
}

/*
 * Clears d->left if the job is pending. It can wait again because of await(). Its rows are new
 * then, and must not be deleted.
 */
static void
check_left(Resolution *res, Dependent *d)
{
	QueueInfo *queue;
	Ticket ticket;

	if (d->left && find_pending(res, d->id, &queue, &ticket))
		d->left = false;
}

/*
 * Returns the policy of a pending job. AFTER_DEAD_NONE means that the job is not pending any more,
 * so its rows are left over and must be deleted.
 */
static AfterDead
policy_of(Resolution *res, Dependent *d)
{
	QueueInfo *queue;
	Ticket ticket;
	bool isnull;
	Datum policy;

	if (!d->policy_read)
	{
		d->policy_read = true;
		d->policy = AFTER_DEAD_NONE;
		if (find_pending(res, d->id, &queue, &ticket))
		{
			policy = slot_datum(res->job, Anum_job_after_dead, &isnull);
			if (!isnull)
				d->policy = DatumGetChar(policy);
		}
	}
	return d->policy;
}

/* Replaces a row. For the new values, see Dependency. */
static void
replace_row(Resolution *res, const Dependency *row, Outcome outcome, bool keeps_pending)
{
	TupleTableSlot *slot;

	if (!delete_row(res, row))
		return;
	slot = store_slot(res->dependency, 0);
	store_dependency_fill(slot, row->queue_id, row->job_id, row->on_job, outcome, keeps_pending);
	store_insert(res->dependency, &slot, 1);
}

/* Returns true if the job has died and was revived while a row waited, unknown to that row. */
static bool
has_missed_death(Resolution *res, Ended *e, const Dependency *row)
{
	if (row->outcome != OUTCOME_NONE)
		return false;
	if (e->revived < 0)
		e->revived = store_outcome_revived(res->snapshot, e->id);
	return row->since < e->revived;
}

/*
 * Changes a row after its dependency has ended, by the policy of the dependent. The
 * dependent is locked.
 */
static void
process_row(Resolution *res, Dependent *d, const Dependency *row, Ended *e)
{
	Outcome outcome = e->outcome;
	AfterDead policy;

	Assert(has_lock(res, d->id, false));

	/* Unless the policy is to wait, the first end counts. */
	if (has_missed_death(res, e, row) &&
		(outcome == OUTCOME_NONE || policy_of(res, d) != AFTER_DEAD_WAIT))
		outcome = OUTCOME_DEAD;
	policy = outcome == OUTCOME_COMPLETED ? AFTER_DEAD_NONE : policy_of(res, d);
	if (policy == AFTER_DEAD_NONE)
		(void) delete_row(res, row);
	else
	{
		replace_row(res, row, outcome, policy == AFTER_DEAD_WAIT);
		d->replaced = true;
	}
}

/*
 * Returns true if a row has yet to learn of an end. Only a death can be followed by another end.
 * And a death does not concern the rows that this transaction has written after it, because the job
 * may have been redriven before. slot has the row.
 */
static bool
is_news(const Ended *e, const Dependency *row, TupleTableSlot *slot)
{
	if (!row->keeps_pending)
		return false;
	if (e->outcome != OUTCOME_DEAD)
		return row->outcome == OUTCOME_NONE || row->outcome == OUTCOME_DEAD ||
			   e->outcome == OUTCOME_COMPLETED;
	return row->outcome == OUTCOME_NONE && !slot_is_mine_after(slot, e->died_in);
}

/*
 * Goes through the dependents of a job that has ended, as far as the limits allow. scan is used for
 * all ended jobs in turn.
 *
 * The outcome is kept if any job has named this one. Even if that job does not wait any more, it
 * can still ask for it. Without such a job, there are no dependents to search for.
 */
static void
process_ended(Resolution *res, StoreScan *scan, Ended *e)
{
	if (!job_locks_have(&res->locks, e->id, e->mode))
		res->stable = false;
	if (e->note >= 0)
	{
		if (!store_is_named(res->member, res->snapshot, e->id))
			return;
		outcome_keep(&res->search.kept, DEPENDENCY_NOTE(e->note));
		e->note = -1;
	}
	store_dependencies_on_next(scan, e->id, e->from_job);
	while (store_scan_next(scan))
	{
		Dependency row;
		Dependent *d;

		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan->slot, &row);
		/* The row of an open batch on itself does not wait for an end. */
		if (row.job_id == row.on_job)
			continue;
		if (e->outcome == OUTCOME_NONE ? !has_missed_death(res, e, &row)
									   : !is_news(e, &row, scan->slot))
			continue;
		if (!below(res, res->rows + res->unprocessed, MAX_ROWS) || !has_room_for(res, row.job_id))
		{
			if (e->rest == 0)
				e->rest = row.job_id;
			return;
		}
		d = get_dependent(res, row.job_id);
		d->near = row.on_job;
		if (d->refused && e->rest == 0)
			e->rest = row.job_id;
		if (d->left || d->refused)
			continue;
		if (has_lock(res, d->id, false))
		{
			process_row(res, d, &row, e);
			res->rows++;
		}
		else
		{
			d->unprocessed++;
			res->unprocessed++;
			res->stable = false;
		}
	}
}

/*
 * Looks whether a dependency has ended since the call. Each round repeats this, because a dead job
 * can be redriven and complete between two rounds.
 */
static void
check_unsure(Resolution *res, Unsure *u)
{
	Outcome outcome;
	int64 revived;

	if (!job_locks_have(&res->locks, u->id, u->mode))
	{
		res->stable = false;
		return;
	}
	/* A job of which nothing is known never counts as completed. */
	outcome =
		outcome_find(&res->search, res->snapshot, u->id) ? res->search.outcome : OUTCOME_DELETED;
	revived = store_outcome_revived(res->snapshot, u->id);
	if ((outcome != OUTCOME_NONE || u->from_job < revived) && !u->has_ended)
	{
		u->ended_index = ended.n;
		u->has_ended = true;
		add_ended(res, (Ended){.id = u->id,
							   .from_job = u->from_job,
							   .note = -1,
							   .died_in = InvalidCommandId,
							   .mode = u->mode});
	}
	if (u->has_ended)
	{
		ENDED(u->ended_index)->outcome = outcome;
		ENDED(u->ended_index)->revived = revived;
	}
}

/* Deletes the rows of a job that does not wait any more, as far as the limit allows. */
static void
delete_rows(Resolution *res, int64 id)
{
	StoreScan scan;

	store_dependencies_of(&scan, res->dependency, res->snapshot, id);
	while (store_scan_next(&scan))
	{
		Dependency row;

		CHECK_FOR_INTERRUPTS();
		if (!below(res, res->rows++, MAX_ROWS))
		{
			leave_unresolved(res, id, 0);
			break;
		}
		store_dependency_read(scan.slot, &row);
		(void) delete_row(res, &row);
	}
	store_scan_end(&scan);
}

/*
 * Deletes the ticket of a pending job, and reads its row into res->job. Returns false if the job is
 * not pending any more, or if another transaction has locked the ticket. In this case the scheduler
 * checks the job after this commit.
 */
static bool
take_pending(Resolution *res, int64 id, QueueInfo **queue, Ticket *ticket)
{
	if (!find_pending(res, id, queue, ticket))
		return false;
	if (!store_take(res->tables.delayed, &ticket->tid, res->snapshot))
	{
		tell_scheduler(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
		return false;
	}
	xact_count(*queue, ticket_counter(TABLE_DELAYED, ticket), -1);
	return true;
}

typedef enum Verdict
{
	VERDICT_WAIT,
	VERDICT_RUN,
	VERDICT_CANCEL
} Verdict;

/*
 * Decides by its rows what becomes of a pending job. The caller has locked the job
 * exclusively, and taken the snapshot after that. With closes, its batch counts as closed.
 *
 * A row also keeps the job waiting if another transaction is just deleting it. That transaction has
 * unlocked the job to lock more of them. It will look at the job again, and resolve it.
 */
static Verdict
decide(Resolution *res, Dependent *d, Snapshot snapshot, bool closes)
{
	Verdict verdict = VERDICT_RUN;
	StoreScan scan;
	Dependency row;

	Assert(has_lock(res, d->id, true));

	store_dependencies_of(&scan, res->dependency, snapshot, d->id);
	while (verdict != VERDICT_WAIT && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan.slot, &row);
		if (row.keeps_pending && !(closes && row.on_job == d->id))
			verdict = VERDICT_WAIT;
		else if (!row.keeps_pending && policy_of(res, d) == AFTER_DEAD_CANCEL)
			verdict = VERDICT_CANCEL;
	}
	store_scan_end(&scan);
	return verdict;
}

/*
 * Cancels a pending job if its policy says so. The job is locked exclusively. This is part of a
 * round, because the end of the job can need more locks.
 */
static void
cancel_by_policy(Resolution *res, Dependent *d)
{
	QueueInfo *queue;
	Ticket ticket;
	Attempt attempt = {0};
	Snapshot snapshot;
	Verdict verdict;

	Assert(has_lock(res, d->id, true));

	if (policy_of(res, d) != AFTER_DEAD_CANCEL)
		return;
	CommandCounterIncrement();
	snapshot = store_snapshot();
	verdict = decide(res, d, snapshot, d->close);
	store_snapshot_done(snapshot);
	if (verdict != VERDICT_CANCEL || !take_pending(res, d->id, &queue, &ticket))
		return;
	attempt.attempt = ticket.attempt;
	(void) transition_finish(&res->tables, queue, res->job, OUTCOME_CANCELLED, &attempt);
	res->stable = false; /* the end of this job is a new note */
}

/*
 * Looks at one dependent, and cancels it if necessary. If it may have lost its last dependency,
 * marks it as exclusive. The job is then locked exclusively, and resolve_all() decides.
 *
 * Error 55000 if it is a batch to which this transaction has added a member, but that is not
 * pending any more.
 */
static void
check_dependent(Resolution *res, Dependent *d)
{
	QueueInfo *queue;
	Ticket ticket;

	if (!has_lock(res, d->id, d->exclusive))
	{
		/*
		 * If the next round deletes the last row, it needs the lock exclusively. Ask for it now,
		 * to save a round.
		 */
		if (!d->exclusive &&
			!store_dependencies_keep_pending(res->dependency, d->id, d->near, d->unprocessed + 1))
			d->exclusive = true;
		res->stable = false;
		return;
	}
	if (d->left)
		return;
	if (d->joined && !find_pending(res, d->id, &queue, &ticket))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("batch " INT64_FORMAT " is no longer accepting jobs", d->id),
						errhint("Add jobs before calling jobq.close_batch(), or from a job in the "
								"batch that is still running.")));
	if (!d->exclusive && !store_dependencies_keep_pending(res->dependency, d->id, d->near, 1))
	{
		d->exclusive = true;
		res->stable = res->stable && has_lock(res, d->id, true);
	}
	if (d->exclusive && has_lock(res, d->id, true))
		cancel_by_policy(res, d);
}

/*
 * Does one round: looks at everything with a new snapshot, and does what its locks allow.
 * Then res->stable says whether this was all.
 */
static void
do_round(Resolution *res)
{
	HASH_SEQ_STATUS seq;
	StoreScan scan;
	Unsure *u;
	Dependent *d;

	CommandCounterIncrement();
	res->stable = true;
	res->unprocessed = 0;
	read_notes_and_cancel(res);
	res->looks += ended.n + hash_get_num_entries(res->dependents);
	res->snapshot = store_snapshot();
	hash_seq_init(&seq, res->dependents);
	while ((d = hash_seq_search(&seq)) != NULL)
	{
		d->unprocessed = 0;
		d->policy_read = false;
		check_left(res, d);
	}
	hash_seq_init(&seq, res->unsure);
	while ((u = hash_seq_search(&seq)) != NULL)
		check_unsure(res, u);
	store_dependencies_on(&scan, res->dependency, res->snapshot, 0);
	for (int i = 0; i < ended.n; i++)
	{
		ENDED(i)->rest = 0;
		if (!ENDED(i)->refused && (ENDED(i)->outcome != OUTCOME_NONE || ENDED(i)->revived > 0))
			process_ended(res, &scan, ENDED(i));
	}
	store_scan_end(&scan);
	hash_seq_init(&seq, res->dependents);
	while ((d = hash_seq_search(&seq)) != NULL)
		if (!d->refused)
			check_dependent(res, d);
	store_snapshot_done(res->snapshot);
}

/*
 * Makes a job ready that has no dependency left, unless a leaving job with its key keeps it
 * pending. If its start time has not come yet, the job is delayed.
 */
static void
make_ready(Resolution *res, int64 id)
{
	JobTables *r = &res->tables;
	QueueInfo *queue;
	Ticket ticket;
	bool isnull;
	Datum run_at;
	TimestampTz start;

	if (!find_pending(res, id, &queue, &ticket) ||
		leaving_ahead_of(r->job, res->snapshot, queue, res->job) != 0 ||
		!take_pending(res, id, &queue, &ticket))
		return;
	run_at = slot_datum(res->job, Anum_job_run_at, &isnull);
	start = isnull ? r->now : Max(DatumGetTimestampTz(run_at), r->now);
	transition_requeue(r, queue, res->job, ticket.attempt, start);
	event_job(queue, EVENT_WAITING, res->job, ticket.attempt,
			  start > r->now ? start - r->now : EVENT_NO_DELAY, NULL);
}

static int
by_id(const void *a, const void *b)
{
	int64 x = *(const int64 *) a;
	int64 y = *(const int64 *) b;

	return x < y ? -1 : x > y;
}

/*
 * Makes all jobs ready that have no dependency left, in the order of their ids. Before that,
 * deletes the rows of jobs that do not wait any more, and the rows that keep closed batches open.
 *
 * These rows are deleted only now, when the transaction has all its locks and unlocks none of
 * them. Otherwise another transaction could find such a row deleted and leave the job to this one.
 * If this one were then rolled back, no transaction would resolve the job.
 */
static void
resolve_all(Resolution *res)
{
	int64 *ids = MemoryContextAllocHuge(
		CurrentMemoryContext, (hash_get_num_entries(res->dependents) + 1) * sizeof(int64));
	HASH_SEQ_STATUS seq;
	Dependent *d;
	int n = 0;

	CommandCounterIncrement();
	res->snapshot = store_snapshot();
	hash_seq_init(&seq, res->dependents);
	while ((d = hash_seq_search(&seq)) != NULL)
	{
		if (d->refused)
			continue;
		/* Whoever has ended the wait between two rounds could not see the rows of this one. */
		d->left |= d->replaced;
		check_left(res, d);
		if (d->left)
			delete_rows(res, d->id);
		else if (d->close)
			close_batch(res, d->id);
		if (d->exclusive && !d->left)
			ids[n++] = d->id;
	}
	store_snapshot_done(res->snapshot);
	qsort(ids, n, sizeof(int64), by_id);
	CommandCounterIncrement();
	res->snapshot = store_snapshot();
	for (int i = 0; i < n; i++)
		if (decide(res, get_dependent(res, ids[i]), res->snapshot, false) == VERDICT_RUN)
			make_ready(res, ids[i]);
	store_snapshot_done(res->snapshot);
}

/*
 * Does rounds until all necessary locks are held and nothing new comes up, then resolves the
 * jobs.
 */
static void
do_rounds(Resolution *res)
{
	read_notes_and_cancel(res);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		lock_jobs(res);
		DEBUG_POINT("depend-locked");
		do_round(res);
		if (res->stable && res->notes_read == dependency_notes.n)
			break;
		job_locks_release(&res->locks);
		DEBUG_POINT("depend-looked");
	}
	leave_rest(res);
	resolve_all(res);
	DEBUG_POINT("depend-resolved");
}

/*
 * Returns true if this transaction may have revived a job that has died in it. Only its notes tell
 * of that death to dependents that others have added since, so its commit leaves nothing to the
 * scheduler.
 */
static bool
has_undone_death(void)
{
	for (int i = 0; i < dependency_notes.n; i++)
		if (DEPENDENCY_NOTE(i)->kind == DEPENDENCY_REVIVED)
			return true;
	return false;
}

/*
 * Resolves the dependents of jobs that the transaction has ended. Called just before the commit.
 * Locks jobs until the transaction is over. With unlimited, leaves nothing to the
 * scheduler, which does not see the rows of a test that is rolled back.
 *
 * Errors: 55P03 if the wait for a lock takes too long; 55000 if a batch to which the transaction
 * has added a member is not pending any more; 0A000 if there is work to do and the transaction is
 * to be prepared.
 */
void
dependency_resolve(bool prepare, bool unlimited)
{
	MemoryContext context;
	MemoryContext old;
	Snapshot for_toast;
	Resolution res = {.no_time = group_notes.n > MAX_GROUP_NOTES};

	if (dependency_notes.n == 0 || dependency_nothing_to_do())
		return;
	res.unlimited = unlimited || has_undone_death();
	/* Dependents can be added until the COMMIT PREPARED, and would not learn of the death. */
	if (prepare && has_undone_death())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has revived a dead job"),
						errdetail("The transaction marked a job as dead and then redrove or "
								  "completed it."),
						errhint("Use a regular COMMIT instead of two-phase commit.")));
	if (prepare && dependency_may_prepare())
	{
		/* The ends of members would need locks. */
		for (int i = 0; i < dependency_notes.n; i++)
			if (DEPENDENCY_NOTE(i)->kind == DEPENDENCY_CANCEL)
				leave_uncancelled(DEPENDENCY_NOTE(i)->job, DEPENDENCY_NOTE(i)->job + 1,
								  DEPENDENCY_NOTE(i)->since);
		return;
	}
	if (prepare)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has changed dependencies"),
						errhint("Use a regular COMMIT instead of two-phase commit.")));
	context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq pre-commit", ALLOCSET_DEFAULT_SIZES);
	old = MemoryContextSwitchTo(context);
	note_list_empty(&ended);
	res.dependents = create_job_hash("jobq dependents", sizeof(Dependent));
	res.unsure = create_job_hash("jobq unsure", sizeof(Unsure));
	xact_call_begin(installation_db());
	transition_begin(&res.tables);
	res.dependency = store_open(TABLE_DEPENDENCY);
	res.member = store_open_read(TABLE_MEMBER);
	res.job = store_read_slot(res.tables.job);
	/* The server writes to a table with a TOAST table only while there is a snapshot. */
	for_toast = store_snapshot();
	do_rounds(&res);
	scheduler_commit =
		(SchedulerCommit){.refused = res.refused, .changed = res.rows, .left = res.left};
	store_snapshot_done(for_toast);
	transition_end(&res.tables);
	ExecDropSingleTupleTableSlot(res.job);
	outcome_close(&res.search);
	store_close(res.unresolved);
	store_close(res.member);
	store_close(res.dependency);
	xact_call_end(true);
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}
