package jobq

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// connection is one of the two connections of a worker. It connects again whenever that is
// necessary. It works behind PgBouncer in transaction mode, because it names no statement and sets
// nothing.
type connection struct {
	w     *Worker
	pause time.Duration // before the next attempt to connect
	mutex sync.Mutex    // protects pg against interrupt, which runs in another goroutine
	pg    *pgconn.PgConn
	down  bool // the log says that there is no connection
}

var errStopped = errors.New("the worker has stopped")

// rows runs a statement and calls row for each row of its result, whose values are in PostgreSQL's
// binary format. If the answer does not come within the limit, it closes the connection.
// An error of the server is a *pgconn.PgError. After all other errors it is unknown whether the
// statement has run.
func (c *connection) rows(limit time.Duration, sql string, args []arg, row func([][]byte)) error {
	if c.pg == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	values, formats := make([][]byte, len(args)), make([]int16, len(args))
	for i, a := range args {
		values[i], formats[i] = a.value, a.format
	}
	r := c.pg.ExecParams(ctx, sql, values, nil, formats, []int16{1})
	for r.NextRow() {
		if row != nil {
			row(r.Values())
		}
	}
	_, err := r.Close()
	if err != nil && c.pg.IsClosed() {
		c.close()
		c.trouble(err)
	} else {
		c.pause = 0
	}
	return err
}

// trouble logs the first error since there was a connection.
func (c *connection) trouble(err error) {
	if !c.down && err != errStopped {
		c.down = true
		c.w.log("jobq: no connection, trying again: %v", err)
	}
}

// connect connects, after a pause that grows with each attempt since the last success. It returns
// an error if that fails or if the worker ends.
func (c *connection) connect() error {
	select {
	case <-time.After(c.pause):
	case <-c.w.over:
		return errStopped
	}
	if c.pause *= 2; c.pause < 100*time.Millisecond {
		c.pause = 100 * time.Millisecond
	} else if c.pause > 5*time.Second {
		c.pause = 5 * time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	pg, err := pgconn.ConnectConfig(ctx, c.w.config)
	if err != nil {
		c.trouble(err)
		return errors.New(err.Error()) // without its SQLSTATE, which says nothing about a statement
	}
	if within(c.w.over, 0, nil) {
		_ = pg.Close(ctx)
		return errStopped
	}
	if c.down {
		c.down = false
		c.w.log("jobq: connected again")
	}
	c.mutex.Lock()
	c.pg = pg
	c.mutex.Unlock()
	return nil
}

func (c *connection) connected() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.pg != nil
}

func (c *connection) close() {
	c.mutex.Lock()
	pg := c.pg
	c.pg = nil
	c.mutex.Unlock()
	if pg != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = pg.Close(ctx)
	}
}

// interrupt ends the statement that the connection is waiting for. That statement, or in rare cases
// the one after it, fails with SQLSTATE 57014. If the server cannot be reached, nothing happens.
// The same at a router, because a shard may just have committed the claim.
func (c *connection) interrupt() {
	if c.w.router {
		return
	}
	c.mutex.Lock()
	pg := c.pg
	c.mutex.Unlock()
	if pg != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = pg.CancelRequest(ctx)
	}
}

// arg is an argument of a statement, as text or in PostgreSQL's binary format.
type arg struct {
	value  []byte
	format int16
}

func text(s string) arg { return arg{value: []byte(s)} }

// array starts an array of n elements of the type that has this oid.
func array(oid uint32, n, size int) []byte {
	b := make([]byte, 0, 20+n*(4+size))
	if n == 0 {
		return binary.BigEndian.AppendUint32(append(b, 0, 0, 0, 0, 0, 0, 0, 0), oid)
	}
	for _, v := range []uint32{1, 1, oid, uint32(n), 1} {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return b
}

// ids makes a bigint[].
func ids(n int, element func(i int) int64) arg {
	b := array(20, n, 8)
	for i := 0; i < n; i++ {
		b = binary.BigEndian.AppendUint64(append(b, 0, 0, 0, 8), uint64(element(i)))
	}
	return arg{b, 1}
}

// texts makes a text[], in which nil is NULL.
func texts(n int, element func(i int) []byte) arg {
	b := array(25, n, 16)
	for i := 0; i < n; i++ {
		v := element(i)
		if v == nil {
			b = append(b, 255, 255, 255, 255)
			continue
		}
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
	}
	return arg{b, 1}
}

// number reads an integer of 4 or 8 bytes. NULL is 0.
func number(b []byte) int64 {
	switch len(b) {
	case 8:
		return int64(binary.BigEndian.Uint64(b))
	case 4:
		return int64(int32(binary.BigEndian.Uint32(b)))
	}
	return 0
}
