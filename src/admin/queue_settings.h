/* queue_settings.h: queue settings, with their defaults and validation */
#ifndef JOBQ_QUEUE_SETTINGS_H
#define JOBQ_QUEUE_SETTINGS_H

#include "fmgr.h"
#include "utils/array.h"

/*
 * All settings, in the order of the arguments of create_queue() and alter_queue() after the name.
 */
typedef enum Setting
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
} Setting;

typedef struct SettingInfo
{
	const char *name;     /* of the argument and of the column of jobq_internal.queue */
	Oid type;             /* of the column */
	const char *standard; /* default, as text; NULL: null */
	int64 min;            /* of an int, or of an interval in microseconds */
	int64 max;
} SettingInfo;

/*
 * The values of all settings, as in the columns of jobq_internal.queue. That of dead_letter_queue
 * is an id.
 */
typedef struct QueueSettings
{
	Datum value[NUM_SETTINGS];
	bool isnull[NUM_SETTINGS];
} QueueSettings;

extern const SettingInfo setting_info[NUM_SETTINGS];

extern char *queue_settings_check_name(text *name, const char *what);
extern void queue_settings_from_args(FunctionCallInfo fcinfo, QueueSettings *settings,
									 text **dead_letter_queue);
extern void queue_settings_defaults(QueueSettings *settings);
extern void queue_settings_apply(QueueSettings *settings, const QueueSettings *given);
extern void queue_settings_reset(QueueSettings *settings, const QueueSettings *given,
								 ArrayType *names);
extern bool queue_settings_agree(const QueueSettings *a, const QueueSettings *b, Setting s);
extern void queue_settings_check_given(const QueueSettings *given, const QueueSettings *settings);
extern void queue_settings_check(const QueueSettings *settings);

#endif
