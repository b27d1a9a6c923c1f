// Runs the sharding page's Go code, which is in page.go. ../app.py describes the commands.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

var coordinator *pgxpool.Pool // nil without Citus

func pay(ctx context.Context, entry Entry) (id int64, err error) {
	pool := poolForKey(strconv.Itoa(entry.Account))
	if coordinator != nil {
		if pool, err = poolForTenant(ctx, coordinator, entry.Account); err != nil {
			return 0, err
		}
	}
	return recordPayment(ctx, pool, entry)
}

func state(ctx context.Context, id int64) (jobq.JobState, error) {
	job, err := lookUpJob(ctx, id)
	if errors.Is(err, jobq.ErrNotFound) {
		return "unknown", nil
	} else if err != nil {
		return "", err
	}
	return job.State, nil
}

func respond(ctx context.Context, line string) {
	var tag, command string
	var first, second int64
	var result any
	var err error
	_, _ = fmt.Sscan(line, &tag, &command, &first, &second) // "state" has no second argument
	if command == "pay" {
		result, err = pay(ctx, Entry{Account: int(first), Cents: int(second)})
	} else {
		result, err = state(ctx, first)
	}
	if err != nil {
		fmt.Printf("%s error %q\n", tag, err)
	} else {
		fmt.Println(tag, "ok", result)
	}
}

func run(ctx context.Context) (err error) {
	if err := openPools(ctx); err != nil {
		return err
	}
	if os.Args[1] == "worker" {
		return runWorkers(ctx)
	}
	if url := os.Getenv("COORDINATOR_URL"); url != "" {
		if coordinator, err = pgxpool.New(ctx, url); err != nil {
			return err
		}
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		go respond(ctx, lines.Text())
	}
	return lines.Err()
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
