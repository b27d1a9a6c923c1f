// Links each job's trace to the trace that enqueued it, if the application uses OpenTelemetry.

import type * as OpenTelemetry from '@opentelemetry/api';
import { copyHeaders } from '../db/storable';
import { isError } from '../db/values';
import type { Job } from './job';
import type { Lifecycle } from './lifecycle';

export type JobHeaders = Record<string, unknown> | null | undefined;

// npm installs optional dependencies by default, so bundlers can resolve this without a warning.
let api: typeof OpenTelemetry | undefined;
try {
	// eslint-disable-next-line @typescript-eslint/no-require-imports -- an import can't be optional
	api = require('@opentelemetry/api') as typeof OpenTelemetry;
} catch {
	// The package is not installed, so tracing is disabled.
}

// Returns headers that propagate the active trace and baggage, or undefined if there is neither.
function traceHeaders() {
	if (!api || !(api.trace.getActiveSpan() ?? api.propagation.getActiveBaggage()))
		return undefined;
	const headers = {};
	api.propagation.inject(api.context.active(), headers);
	return headers;
}

export function inject<Options extends { headers?: JobHeaders }>(options: Options): Options {
	const headers = traceHeaders();
	return headers
		? { ...options, headers: { ...headers, ...copyHeaders(options.headers) } }
		: options;
}

export function injectMany<Options extends { headers?: JobHeaders[] }>(
	options: Options,
	count: number,
): Options {
	const headers = traceHeaders();
	if (!headers) return options;
	return {
		...options,
		headers: Array.from({ length: count }, (_, i) => ({
			...headers,
			...copyHeaders(options.headers?.[i]),
		})),
	};
}

// The API package may be installed even though the application has not registered a provider.
function isTracingEnabled({ trace }: typeof OpenTelemetry): boolean {
	const provider: Partial<OpenTelemetry.ProxyTracerProvider> = trace.getTracerProvider();
	return !provider.getDelegateTracer || provider.getDelegateTracer('jobq') !== undefined;
}

// Runs a handler in a new span, linked to the span that enqueued the job, and with its baggage.
// Only a run that fails, times out or loses its lease is an error.
export function withJobSpan(job: Job, run: Lifecycle, work: () => unknown): unknown {
	if (!api || !(isTracingEnabled(api) || job.headers?.baggage)) return work();
	const extracted = api.propagation.extract(api.ROOT_CONTEXT, job.headers ?? {});
	const producer = api.trace.getSpanContext(extracted);
	const context = api.trace.deleteSpan(extracted);
	const options = {
		kind: api.SpanKind.CONSUMER,
		links: producer ? [{ context: producer }] : [],
		attributes: {
			'messaging.system': 'jobq',
			'messaging.operation.name': 'process',
			'messaging.operation.type': 'process',
			'messaging.destination.name': job.queue,
			'messaging.message.id': job.id,
			'jobq.job.name': job.name ?? undefined,
			'jobq.attempt': job.attempt,
		},
	};
	return api.trace
		.getTracer('jobq')
		.startActiveSpan(`process ${job.queue}`, options, context, async (span) => {
			const endSpan = (failed: boolean, value: unknown) => {
				const outcome = run.settle(failed, value);
				span.setAttribute('jobq.outcome', outcome);
				if (outcome === 'failed' || outcome === 'timeout' || outcome === 'lost') {
					if (failed) span.recordException(isError(value) ? value : String(value));
					const message = failed ? String(value) : outcome;
					span.setStatus({ code: api.SpanStatusCode.ERROR, message });
				}
				span.end();
			};
			let result;
			try {
				result = await work();
			} catch (error) {
				endSpan(true, error);
				throw error;
			}
			endSpan(false, result);
			return result;
		});
}
