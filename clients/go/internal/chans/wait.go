// Package chans waits for channels with a time limit.
package chans

import "time"

// Wait waits to receive from done. It returns false if the timeout expires or interrupt fires
// first. interrupt may be nil.
func Wait(done <-chan struct{}, timeout time.Duration, interrupt <-chan struct{}) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
	case <-interrupt:
	}
	return false
}
