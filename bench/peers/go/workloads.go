package main

// Helpers shared by the realistic workloads for jobq and River.

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const insertRow = "INSERT INTO rows VALUES ($1)"

var (
	workload = os.Getenv("PEERS_WORKLOAD")
	slots, _ = strconv.Atoi(os.Getenv("PEERS_SLOTS")) // not set for no-op jobs
)

// report is the payload of the "payload" workload. See large_payload in workloads.py.
type report struct {
	N    float64 `json:"n"`
	Rows []struct {
		ID    int      `json:"id"`
		Name  string   `json:"name"`
		Token string   `json:"token"`
		Tags  []string `json:"tags"`
	} `json:"rows"`
}

// handlerPool returns a pool with a connection for each slot.
func handlerPool(ctx context.Context) *pgxpool.Pool {
	pool, err := pgxpool.New(ctx, fmt.Sprint(os.Getenv("PEERS_URL"), "?pool_max_conns=", slots))
	check(err)
	return pool
}

// basic runs the workloads that use no queue features.
func basic(ctx context.Context, pool *pgxpool.Pool, data Payload) (err error) {
	switch workload {
	case "wait":
		time.Sleep(20 * time.Millisecond)
	case "insert":
		_, err = pool.Exec(ctx, insertRow, data["n"])
	}
	return err
}
