// Enqueues the orders named on the command line, and runs a worker. See ../README.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

const day = 24 * time.Hour

type Part struct {
	Order string `json:"order"`
	Name  string `json:"name"`
}

type Request struct {
	Place string `json:"place"`
}

var Copy = jobq.Define[Request]("copy", "go_copy")
var Make = jobq.Define[Part]("make", "go")
var Fulfill = jobq.Define[string]("fulfill", "go")

func effect(order, name string) string {
	fmt.Println("effect:", order, name)
	return order + " " + name
}

// readCheckpoint calls jobq.Checkpoint, which has taken a context since 1.0.0-rc4.
func readCheckpoint[T any](ctx context.Context, job *jobq.Job) (T, bool, error) {
	var read any = jobq.Checkpoint[T]
	if old, ok := read.(func(*jobq.Job) (T, bool, error)); ok {
		return old(job)
	}
	return read.(func(context.Context, *jobq.Job) (T, bool, error))(ctx, job)
}

func copyTable(ctx context.Context, request Request, job *jobq.Job) (any, error) {
	copyRows := func(ctx context.Context) (any, error) {
		row, _, err := readCheckpoint[int](ctx, job)
		for ; err == nil && row < 4; row++ {
			if row == 2 && os.Getenv("WAREHOUSE") == "closed" {
				return nil, jobq.RetryIn(day, errors.New("the warehouse is closed"))
			}
			effect(request.Place, strconv.Itoa(row))
			err = job.SaveCheckpoint(ctx, row+1)
		}
		return "copied", err
	}
	if request.Place == "step" {
		return jobq.Step(ctx, job, "rows", copyRows)
	}
	return copyRows(ctx)
}

func makePart(ctx context.Context, part Part, job *jobq.Job) (any, error) {
	if part.Order == part.Name {
		if _, err := job.Suspend(ctx, "stock", day, nil); err != nil {
			return nil, err
		}
	}
	return effect(part.Order, part.Name), nil
}

func fulfill(ctx context.Context, order string, job *jobq.Job) (any, error) {
	reservation, err := jobq.Step(ctx, job, "reserve", func(context.Context) (string, error) {
		return effect(order, "reserve"), nil
	})
	if err != nil {
		return nil, err
	}
	checkpoint, found, err := readCheckpoint[string](ctx, job)
	if err == nil && !found {
		checkpoint = effect(order, "import")
		err = job.SaveCheckpoint(ctx, checkpoint)
	}
	if err != nil {
		return nil, err
	}
	if _, err := job.Suspend(ctx, "pause", 10*time.Millisecond, nil); err != nil {
		return nil, err
	}
	item, err := jobq.Run[string](ctx, job, "item", Make, Part{order, "item"})
	if err != nil {
		return nil, err
	}
	boxes, err := jobq.RunMany[string](ctx, job, "boxes", Make,
		[]Part{{order, "box"}, {order, "lid"}})
	if err != nil {
		return nil, err
	}
	label, err := jobq.Step(ctx, job, "label", func(ctx context.Context) (string, error) {
		return jobq.Run[string](ctx, job, "print", Make, Part{order, "label"})
	})
	if err != nil {
		return nil, err
	}
	var payment, address string
	if _, err := job.Suspend(ctx, "paid", day, &payment); err != nil {
		return nil, err
	}
	if _, err := job.Suspend(ctx, "address", day, &address); err != nil {
		return nil, err
	}
	if os.Getenv("WAREHOUSE") == "closed" {
		return nil, jobq.Discard("the warehouse is closed")
	}
	shipment, err := jobq.Step(ctx, job, "ship", func(context.Context) (string, error) {
		return effect(order, "ship"), nil
	})
	return []string{
		reservation, checkpoint, item, boxes[0], boxes[1], label, shipment, payment, address,
	}, err
}

func main() {
	ctx, url := context.Background(), os.Getenv("DATABASE_URL")
	db, err := pgxpool.New(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, order := range os.Args[1:] {
		if place, ok := strings.CutPrefix(order, "copy in "); ok {
			_, err = Copy.Enqueue(ctx, db, Request{place})
		} else {
			_, err = Fulfill.Enqueue(ctx, db, order)
		}
		if err != nil {
			log.Fatal(err)
		}
	}

	worker := jobq.NewWorker(url, jobq.Queues{"go": 10, "go_copy": 2})
	jobq.Handle(worker, Copy, copyTable)
	jobq.Handle(worker, Make, makePart)
	jobq.Handle(worker, Fulfill, fulfill)
	if err := worker.RunUntilSignal(); err != nil {
		log.Fatal(err)
	}
}
