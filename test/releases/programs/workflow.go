// Enqueues the orders named on the command line, and runs a worker. See ../README.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq"
)

const day = 24 * time.Hour

type Part struct {
	Order string `json:"order"`
	Name  string `json:"name"`
}

var Make = jobq.Define[Part]("make", "go")
var Fulfill = jobq.Define[string]("fulfill", "go")

func effect(order, name string) string {
	fmt.Println("effect:", order, name)
	return order + " " + name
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
	checkpoint, found, err := jobq.Checkpoint[string](job)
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
		if _, err := Fulfill.Enqueue(ctx, db, order); err != nil {
			log.Fatal(err)
		}
	}

	worker := jobq.NewWorker(url, jobq.Queues{"go": 10})
	jobq.Handle(worker, Make, makePart)
	jobq.Handle(worker, Fulfill, fulfill)
	if err := worker.RunUntilSignal(); err != nil {
		log.Fatal(err)
	}
}
