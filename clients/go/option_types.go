package jobq

// Each kind of call has its own option interface, so the compiler rejects an option that the call
// does not support. If an option is valid in several calls, its type embeds each call's interface.

// EnqueueOption configures a job in [Definition.Enqueue], [Definition.EnqueueMany] or
// [Definition.OpenBatch], or sets a default in [Define]. Every [JobOption] and [ChildOption] is
// also an EnqueueOption.
//
// Most options correspond to the SQL argument of the same name. Later options override earlier
// ones, and a call's options override those given to Define.
type EnqueueOption interface {
	EnqueueManyOption
	enqueueOption()
}

// EnqueueManyOption configures [Definition.EnqueueMany]. It either has one value per job, or is an
// [EnqueueOption], which applies to all jobs.
type EnqueueManyOption interface {
	callOption
	enqueueManyOption()
}

// ChildOption is an [EnqueueOption] that also works for the child jobs of [Run] and [RunMany].
// Every [JobOption] is also a ChildOption.
type ChildOption interface {
	EnqueueOption
	childOption()
}

// ScheduleOption configures [Definition.Schedule]. Every [JobOption] is also a ScheduleOption.
type ScheduleOption interface {
	callOption
	scheduleOption()
}

// SignalOption configures [Signal]. The only one is [UniqueKey].
type SignalOption interface {
	callOption
	signalOption()
}

// StepOption configures [Step]. The only one is [MaxAttempts].
type StepOption interface {
	callOption
	stepOption()
}

// ContinueOption configures [Job.ContinueAsNew]. The only one is [Delay].
type ContinueOption interface {
	callOption
	continueOption()
}

// QueueOption configures [CreateQueue]. See also [JobOrQueueOption] and [GroupLease].
type QueueOption interface {
	callOption
	queueOption()
}

// PurgeOption configures [PurgeQueue]. See also [Limit].
type PurgeOption interface {
	callOption
	purgeOption()
}

// RetryDeadOption configures [RetryDeadJobs]. See also [Limit].
type RetryDeadOption interface {
	callOption
	retryDeadOption()
}

// JobOption works in every call that defines, enqueues or schedules jobs.
type JobOption interface {
	ChildOption
	ScheduleOption
}

// JobOrQueueOption is a [JobOption] that also works in [CreateQueue].
type JobOrQueueOption interface {
	JobOption
	QueueOption
}

// MaxAttemptsOption is a [JobOrQueueOption] that also works in [Step].
type MaxAttemptsOption interface {
	JobOrQueueOption
	StepOption
}

// DelayOption works for enqueued jobs, child jobs and [Job.ContinueAsNew].
type DelayOption interface {
	ChildOption
	ContinueOption
}

// GroupLeaseOption works for enqueued jobs, child jobs and queues.
type GroupLeaseOption interface {
	ChildOption
	QueueOption
}

// UniqueKeyOption works for enqueued jobs, child jobs and signals.
type UniqueKeyOption interface {
	ChildOption
	SignalOption
}

// LimitOption works in [PurgeQueue] and [RetryDeadJobs].
type LimitOption interface {
	PurgeOption
	RetryDeadOption
}

// callOption sets arguments of a SQL function.
type callOption interface{ apply(*sqlCall) }

// optionFunc implements every option interface. The return type of an option's constructor
// determines which calls accept the option.
type optionFunc func(*sqlCall)

func (o optionFunc) apply(a *sqlCall) { o(a) }

func (optionFunc) enqueueOption()     {}
func (optionFunc) enqueueManyOption() {}
func (optionFunc) childOption()       {}
func (optionFunc) scheduleOption()    {}
func (optionFunc) signalOption()      {}
func (optionFunc) stepOption()        {}
func (optionFunc) continueOption()    {}
func (optionFunc) queueOption()       {}
func (optionFunc) purgeOption()       {}
func (optionFunc) retryDeadOption()   {}

// combineOptions returns an option that applies the given ones in order.
func combineOptions[O callOption](options []O) optionFunc {
	return func(a *sqlCall) {
		for _, o := range options {
			o.apply(a)
		}
	}
}
