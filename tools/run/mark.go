package main

import (
	"crypto/rand"
	"encoding/binary"
)

// mark is a number that all processes of one job carry. When reaper and guard have both died, these
// are in no tree any more, and the worker or the sentinel finds them by it.
type mark uint64

// newMark returns a mark that is far from any limit that somebody would set.
func newMark() mark {
	var random [8]byte
	_, _ = rand.Read(random[:])
	return mark(1<<62 | binary.LittleEndian.Uint64(random[:])>>2)
}

// kill kills all other processes that carry the mark. One search can miss a process that forks and
// exits, as a daemon does, so several must find nothing.
func (m mark) kill() {
	inVain := 0
	killAll(func() ([]int, bool) {
		inVain++
		m.eachCarrier(func(pid int) {
			inVain = 0
			killGroups([]int{pid}) // the end of the search would be too late
		})
		return nil, inVain < 5
	})
}
