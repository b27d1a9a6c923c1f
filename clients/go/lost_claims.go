package jobq

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"strconv"
	"sync"
	"time"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

const (
	undoInterval = 250 * time.Millisecond
	// Stop claiming while this many lost claims are still running, so that blocked claims don't
	// pile up on the server. A single one may just be stuck on a dead connection.
	maxLostClaims = 2
)

// claimID identifies a claim or wait to jobq._undo_claim and jobq._interrupt_wait.
type claimID int64

// newClaimID returns a random, nonzero ID.
func newClaimID() claimID {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return claimID(binary.BigEndian.Uint64(b[:]) | 1)
}

// param encodes the ID, with zero as NULL.
func (id claimID) param() dbconn.Param {
	if id == 0 {
		return dbconn.Param{}
	}
	return dbconn.Text(strconv.FormatInt(int64(id), 10))
}

// lostClaims undoes claims whose response was lost, so that their jobs are released instead of
// counting a crash when the leases expire. Only the claim loop modifies it. Except for undo, its
// methods require mu.
type lostClaims struct {
	*workerConfig
	mu   *sync.Mutex
	conn *dbconn.Conn

	ids        []claimID
	nextUndoAt time.Time
}

func (l *lostClaims) isEmpty() bool { return len(l.ids) == 0 }

func (l *lostClaims) isFull() bool { return len(l.ids) >= maxLostClaims }

func (l *lostClaims) isDue(now time.Time) bool { return !l.isEmpty() && !now.Before(l.nextUndoAt) }

func (l *lostClaims) add(id claimID) { l.ids, l.nextUndoAt = append(l.ids, id), time.Time{} }

// clear gives up. Any leases will expire.
func (l *lostClaims) clear() { l.ids = nil }

// undo undoes the claims that have finished, and keeps the others for the next call. It returns an
// error if the server is unavailable.
func (l *lostClaims) undo() error {
	defer func() { l.nextUndoAt = time.Now().Add(undoInterval) }()
	for _, id := range slices.Clone(l.ids) {
		done, err := l.undoOne(id)
		if err != nil {
			return err
		}
		if done {
			l.mu.Lock()
			l.ids = slices.DeleteFunc(l.ids, func(other claimID) bool { return other == id })
			l.mu.Unlock()
		}
	}
	return nil
}

// undoOne returns false if the claim is still running.
func (l *lostClaims) undoOne(id claimID) (done bool, err error) {
	err = l.conn.Query(0, "SELECT jobq._undo_claim($1)", []dbconn.Param{id.param()},
		func(row [][]byte) { done = row[0][0] != 0 })
	if err != nil && dbconn.Classify(err) == dbconn.Rejected {
		l.log.Error("could not release the jobs of a claim whose response was lost: " +
			errtext.Describe(err))
		return true, nil
	}
	return done, err
}
