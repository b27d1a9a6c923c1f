package jobq

import (
	"context"

	"jobq/internal/errtext"
)

// Adopt allows jobs to run in a restored or cloned database. No jobs run in such a database until
// it is adopted. Call Adopt once, as part of a deliberate restore.
//
// Never call it at application startup. Every clone, such as a staging copy of production, would
// then run the original's jobs a second time.
//
// It fails with SQLSTATE 42501 unless your role is a superuser or owns the database.
func Adopt(ctx context.Context, db DB) error {
	return errtext.WithHint(db.QueryRow(ctx, "SELECT jobq.adopt()::text").Scan(new(*string)))
}
