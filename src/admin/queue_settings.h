/* queue_settings.h: queue settings, with their defaults and validation */
#ifndef JOBQ_QUEUE_SETTINGS_H
#define JOBQ_QUEUE_SETTINGS_H

#include "fmgr.h"
#include "utils/array.h"

/* Queue settings. The order must match the arguments of create_queue() and alter_queue(). */
typedef enum QueueSettingId
{
	SETTING_MAX_ATTEMPTS,
	SETTING_LEASE,
	SETTING_TIMEOUT,
	SETTING_ON_CRASH,
	SETTING_BACKOFF,
	SETTING_BACKOFF_BASE,
	SETTING_BACKOFF_CAP,
	SETTING_CONCURRENCY,
	SETTING_RATE_LIMIT,
	SETTING_RATE_INTERVAL,
	SETTING_RATE_BURST,
	SETTING_LIMIT_NAME,
	SETTING_AGING,
	SETTING_GROUP_CONCURRENCY,
	SETTING_GROUP_RATE_LIMIT,
	SETTING_GROUP_RATE_INTERVAL,
	SETTING_GROUP_LEASE,
	SETTING_ON_RETRY,
	SETTING_ON_DEAD,
	SETTING_ISOLATE_ABOVE,
	SETTING_MAX_PAYLOAD_BYTES,
	SETTING_KEEP_COMPLETED,
	SETTING_KEEP_PAYLOAD,
	SETTING_KEEP_DEAD,
	SETTING_DEAD_LETTER_QUEUE,
	SETTING_NOTIFY,
	SETTING_EVENTS,
	SETTING_ALERT_DEAD,
	SETTING_ALERT_DEAD_INTERVAL,
	NUM_SETTINGS
} QueueSettingId;

typedef struct QueueSettingInfo
{
	const char *name;          /* argument name, and column name in jobq_internal.queue */
	Oid type;                  /* column type */
	const char *default_value; /* default in text form, or NULL for SQL null */
	int64 min;                 /* allowed range (in microseconds for intervals) */
	int64 max;
} QueueSettingInfo;

/*
 * Values for all settings, as stored in jobq_internal.queue. In particular, dead_letter_queue is a
 * queue ID rather than a name.
 */
typedef struct QueueSettings
{
	Datum value[NUM_SETTINGS];
	bool isnull[NUM_SETTINGS];
} QueueSettings;

extern const QueueSettingInfo setting_info[NUM_SETTINGS];

extern char *queue_settings_check_name(text *name, const char *argname);
extern void queue_settings_from_args(FunctionCallInfo fcinfo, QueueSettings *settings,
									 text **dead_letter_queue);
extern void queue_settings_set_defaults(QueueSettings *settings);
extern void queue_settings_apply(QueueSettings *settings, const QueueSettings *specified);
extern void queue_settings_reset(QueueSettings *settings, const QueueSettings *specified,
								 ArrayType *names);
extern bool queue_setting_equal(const QueueSettings *a, const QueueSettings *b, QueueSettingId s);
extern void queue_settings_check_applicable(const QueueSettings *specified,
											const QueueSettings *settings);
extern void queue_settings_validate(const QueueSettings *settings);

#endif
