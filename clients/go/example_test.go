package jobq_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq"
)

// A program enqueues a job in its own transaction, and a worker runs it. Here pool is a
// *pgxpool.Pool, and the PG variables name the database.
func Example() {
	type Mail struct{ To string }
	sendMail := jobq.Define[Mail]("send_mail", "mail")

	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT jobq.create_queue('mail')"); err != nil {
			return err
		}
		_, err := sendMail.Enqueue(ctx, tx, Mail{To: "ada@example.org"}, jobq.Priority(10))
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	worker := jobq.NewWorker("", jobq.Queues{"mail": 50})
	jobq.Handle(worker, sendMail, func(ctx context.Context, m Mail, job *jobq.Job) (any, error) {
		fmt.Println("send a mail to", m.To)
		worker.Stop() // a real program runs until a signal, with RunUntilSignal
		return nil, nil
	})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: send a mail to ada@example.org
}

// Perform tests a handler without a database. This one has a step, and waits for a signal.
func ExamplePerform() {
	ship := jobq.Define[int]("ship", "orders")
	worker := jobq.NewWorker("", jobq.Queues{"orders": 1})
	jobq.Handle(worker, ship, func(ctx context.Context, order int, job *jobq.Job) (any, error) {
		shelf, err := jobq.Step(ctx, job, "reserve", func(context.Context) (int, error) { return 12, nil })
		if err != nil {
			return nil, err
		}
		var euro int
		if paid, err := job.Suspend(ctx, "paid", 3*24*time.Hour, &euro); !paid {
			return "not paid", err
		}
		return fmt.Sprintf("order %d from shelf %d for %d euro", order, shelf, euro), nil
	})

	for _, payment := range []any{30, nil} { // with nil, the wait times out
		result, err := jobq.Perform(ctx, worker, ship, 7, jobq.Signals{"paid": payment})
		fmt.Println(string(result), err)
	}
	// Output:
	// "order 7 from shelf 12 for 30 euro" <nil>
	// "not paid" <nil>
}

// A job runs children, and then waits for the first of two signals.
func ExampleRunMany() {
	price := jobq.Define[string]("price", "orders")
	offer := jobq.Define[[]string]("offer", "orders")
	worker := jobq.NewWorker("", jobq.Queues{"orders": 1})
	jobq.Handle(worker, price, func(ctx context.Context, item string, job *jobq.Job) (any, error) {
		if item == "" {
			return nil, jobq.Discard("no such item")
		}
		return len(item), nil
	})
	jobq.Handle(worker, offer, func(ctx context.Context, items []string, job *jobq.Job) (any, error) {
		prices, err := jobq.RunMany[int](ctx, job, "prices", price, items)
		if err != nil {
			return nil, err
		}
		answer, err := job.SuspendAny(ctx, "answer", []string{"accepted", "declined"}, 0, nil)
		return fmt.Sprint(prices, " ", answer), err
	})

	for _, items := range [][]string{{"tea", "milk"}, {"tea", ""}} {
		result, err := jobq.Perform(ctx, worker, offer, items, jobq.Signals{"declined": true})
		fmt.Printf("%s, %v\n", result, err)
	}
	// Output:
	// "[3 4] declined", <nil>
	// , child 0 (price) is dead: no such item
}
