package jobq

// This file tells the server about the handlers' timeouts and attempt limits, which it applies to
// jobs that have none of their own.

import "encoding/json"

// handlerLimits is one handler's entry in the handlers argument of jobq._dequeue_any.
type handlerLimits struct {
	MaxAttempts json.Number `json:"max_attempts,omitempty"`
	Timeout     string      `json:"timeout,omitempty"`
}

func limitsOf(options []EnqueueOption) handlerLimits {
	call := newSQLCall("enqueue")
	combineOptions(options).apply(call)
	return handlerLimits{json.Number(call.args["max_attempts"].value), call.args["timeout"].value}
}

// encodeLimits returns the handlers argument, or nil if no handler has a limit. It lists every
// handler, because the server repeats our choice among them.
func (h handlerRegistry) encodeLimits() []byte {
	byQueue, hasLimit := map[string]map[string]handlerLimits{}, false
	for queue, handlers := range h {
		byQueue[queue] = map[string]handlerLimits{}
		for name, entry := range handlers {
			byQueue[queue][name] = entry.limits
			hasLimit = hasLimit || entry.limits != handlerLimits{}
		}
	}
	if !hasLimit {
		return nil
	}
	text, _ := json.Marshal(byQueue)
	return text
}
