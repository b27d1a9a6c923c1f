// Streams queue events. We poll jobq.events(), because LISTEN does not work behind a pooler and
// can't detect events that were missed while disconnected.

import { inspect } from 'util';
import { checkOptions } from '../db/check-options';
import { checkConnection, type Connection, type SqlValue } from '../db/database';
import { parse } from '../db/json';
import { pollShared } from '../db/shared-query';
import type { Unchecked } from '../db/types';
import { checkArgumentCount, checkSignal, throwInvalid, textParam } from '../db/values';
import { guardResult } from '../job/dropped-result';

/**
 * The events that a queue can publish. `'failed'` is followed by `'retrying'` or `'dead'`, and
 * `'lost'` means that the subscriber has missed events.
 */
export type EventName =
	| 'waiting'
	| 'active'
	| 'suspended'
	| 'completed'
	| 'failed'
	| 'retrying'
	| 'dead'
	| 'cancelled'
	| 'expired'
	| 'deleted'
	| 'group_blocked'
	| 'group_unblocked'
	| 'dead_alert'
	| 'lost';

/** The events that a queue's `events` setting can enable. */
export type QueueEvent = Exclude<EventName, 'dead_alert' | 'lost'>;

/** A queue event from `subscribe`. Fields that do not apply to the event are `null`. */
export interface Event {
	/** The event's position in the stream. Later events have higher positions. */
	position: number;
	/** When the change was committed. */
	at: Date;
	/** The queue name. */
	queue: string | null;
	/** The event name, such as `'completed'`, `'retrying'`, `'dead'` or `'lost'`. */
	event: EventName;
	/** The job ID. */
	jobId: string | null;
	/** The job name, truncated to 120 bytes. */
	name: string | null;
	/** The job's attempt count. */
	attempt: number | null;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/**
	 * The time until the job can start, or until a suspended job's wait times out, in milliseconds.
	 */
	delay: number | null;
	/** The job's group key, truncated to 127 bytes. */
	groupKey: string | null;
	/** The error of a `'failed'`, `'retrying'` or `'dead'` event, truncated to 192 bytes. */
	error: string | null;
	/**
	 * For a `'lost'` event, an upper bound on the number of missed events, if known. For a
	 * `'dead_alert'` event, the number of dead jobs.
	 */
	count: number | null;
	/** How long the attempt ran, in milliseconds. */
	duration: number | null;
	/**
	 * The job's result, for a `'completed'` event. Reading it throws `ResultDropped` if it
	 * could not be stored.
	 */
	result: Unchecked;
	/** Why the result could not be stored, or `null` if it was not dropped. */
	resultDropped: string | null;
}

// A row of jobq.events(), as JSON.
interface EventRow extends Pick<
	Event,
	'position' | 'queue' | 'event' | 'name' | 'attempt' | 'error' | 'count'
> {
	at: string;
	max_attempts: number | null;
	group_key: string | null;
	result: unknown;
}

// Result types for START_POSITION_SQL and READ_EVENTS_SQL.
interface StartPositionRow {
	events: SqlValue;
	alert: SqlValue;
	position: string;
	count: string;
}
type EventTuple = [row: EventRow, jobId: SqlValue, delay: number | null, duration: number | null];

type EventFilter = readonly EventName[] | undefined;

const MAX_EVENTS = 100000; // row limit for one jobq.events() call
// The events that a queue publishes when its events setting includes 'all'.
const QUEUE_EVENTS: string[] = [
	'waiting',
	'active',
	'suspended',
	'completed',
	'failed',
	'retrying',
	'dead',
	'cancelled',
	'expired',
	'deleted',
	'group_blocked',
	'group_unblocked',
] satisfies QueueEvent[];
const EVENT_NAMES = [...QUEUE_EVENTS, 'dead_alert', 'lost'];

const UNNEST_REQUESTS_SQL = `unnest($1::text::text[], $2::text::bigint[])
	WITH ORDINALITY f (queue, start_after, n)`;

// Reading from position 0 starts with a "lost" row, so we get a position even if there are no
// events.
const START_POSITION_SQL = `SELECT array_to_json(q.events)::text AS events,
	q.alert_dead::text AS alert,
	coalesce(e.max, f.start_after)::text AS position, e.count::text AS count
	FROM ${UNNEST_REQUESTS_SQL} LEFT JOIN jobq.queues q USING (queue), LATERAL (
		SELECT max(position), count(*) FROM jobq.events(f.start_after, f.queue, ${MAX_EVENTS})
		WHERE NOT jobq._can_create_queue(f.queue)) e
	ORDER BY f.n`;

const READ_EVENTS_SQL = `SELECT (SELECT json_agg(json_build_array(e, e.job_id::text,
		extract(epoch FROM e.delay) * 1000, extract(epoch FROM e.duration) * 1000))::text
	FROM jobq.events(f.start_after, f.queue, ${MAX_EVENTS}) e) AS events
	FROM ${UNNEST_REQUESTS_SQL}
	ORDER BY f.n`;

// Throws unless the queue publishes all requested events. If there is no filter, the queue must
// publish at least one kind of event.
function checkEventsEnabled(
	queue: string,
	eventFilter: EventFilter,
	{ events, alert }: StartPositionRow,
): void {
	const configured = JSON.parse(events ?? '[]') as string[];
	const enabled = [
		...(configured.includes('all') ? QUEUE_EVENTS : configured),
		...(alert ? ['dead_alert'] : []),
	];
	const missing = (eventFilter ?? []).filter(
		(name) => name !== 'lost' && !enabled.includes(name),
	);
	if (missing.length === 0 && enabled.length > 0) return;
	const added =
		missing.length === 0 ? ['all'] : missing.filter((name) => QUEUE_EVENTS.includes(name));
	const settings = [];
	if (added.length > 0) settings.push(`events: ['${[...configured, ...added].join("', '")}']`);
	if (missing.includes('dead_alert')) settings.push('alertDead: 1');
	const name = inspect(queue);
	throw new Error(
		`queue "${queue}" does not report ${missing.join(', ') || 'any events'}: ` +
			'its owner can enable reporting with ' +
			`createQueue(db, ${name}, { ${settings.join(', ')} })`,
	);
}

function toEvent([row, jobId, delay, duration]: EventTuple): Event {
	return guardResult(jobId, {
		position: row.position,
		at: new Date(row.at),
		queue: row.queue,
		event: row.event,
		jobId,
		name: row.name,
		attempt: row.attempt,
		maxAttempts: row.max_attempts,
		delay,
		groupKey: row.group_key,
		error: row.error,
		count: row.count,
		duration,
		result: row.result,
	});
}

async function* eventsAfter(
	db: Connection,
	queue: string,
	position: string | number,
	eventFilter: EventFilter,
	signal: AbortSignal | undefined,
): AsyncGenerator<Event, void> {
	let last = position;
	while (!signal?.aborted) {
		const page = await pollShared<{ events: SqlValue }>(db, READ_EVENTS_SQL, queue, last, {
			established: true,
			signal,
		});
		if (page === null) return;
		for (const event of parse<EventTuple[]>(page.events ?? '[]').map(toEvent)) {
			last = event.position;
			if (!eventFilter || event.event === 'lost' || eventFilter.includes(event.event))
				yield event;
		}
	}
}

/**
 * Subscribes to a queue's events, starting now.
 *
 * Enable them first with the queue's `events` setting. The call fails if the queue publishes no
 * events, or not the ones you ask for. It polls like {@link follow}.
 *
 * Subscriptions work behind a pooler and wait out any outage, but events are not durable. If a
 * restart or a slow reader causes a gap, you receive a `'lost'` event regardless of your filter.
 *
 * @param db - A pool.
 * @param queue - The queue name.
 * @param options.events - The events to receive. Defaults to all that the queue publishes.
 * @param options.signal - Stops the stream when aborted.
 */
export async function subscribe(
	db: Connection,
	queue: string,
	options: { events?: readonly EventName[]; signal?: AbortSignal } = {},
): Promise<AsyncGenerator<Event, void>> {
	checkArgumentCount('subscribe', arguments.length, 3);
	checkConnection(db);
	checkOptions(options, ['events', 'signal']);
	const { events, signal } = options;
	checkSignal(signal);
	const isList: boolean = Array.isArray(events) && events.length > 0;
	if (events !== undefined && !(isList && events.every((name) => EVENT_NAMES.includes(name)))) {
		throwInvalid(
			events,
			'events',
			`a non-empty array of event names (${EVENT_NAMES.join(', ')})`,
		);
	}
	const name = textParam(queue, 'queue');
	for (let position = '0'; ;) {
		const start = await pollShared<StartPositionRow>(db, START_POSITION_SQL, name, position, {
			established: false,
			signal,
		});
		if (start !== null) {
			checkEventsEnabled(name, events, start);
			position = start.position;
		}
		// After a full page, there may be more events to skip.
		if (Number(start?.count) !== MAX_EVENTS)
			return eventsAfter(db, name, position, events, signal);
	}
}
