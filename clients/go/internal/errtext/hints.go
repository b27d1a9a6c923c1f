package errtext

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

const connectionHint = "Check that PostgreSQL is running, and that the database URL has the " +
	"right host, port, database, user and password."

// setupHints maps SQLSTATEs to hints, for errors that PostgreSQL raises before any jobq code runs.
var setupHints = map[string]string{
	"28000": connectionHint,
	"28P01": connectionHint,
	"3D000": connectionHint,
	"3F000": "Run CREATE EXTENSION jobq in this database, or check the database URL.",
	"42P01": "If jobq is not installed in this database, run CREATE EXTENSION jobq.",
	"42501": "Ask the queue's owner to give this role access with jobq.grant_queue(). " +
		"Creating queues also requires EXECUTE on jobq.create_queue().",
}

// WithHint wraps a database error to add DETAIL and HINT lines, which drivers leave out of the
// message. It returns err itself if there is nothing to add.
func WithHint(err error) error {
	if err == nil {
		return nil
	}
	detail, hint := serverAdvice(err)
	if detail == "" && hint == "" {
		hint = setupHint(err)
	}
	if !strings.Contains(err.Error(), detail) {
		err = fmt.Errorf("%w\nDETAIL: %s", err, detail)
	}
	if !strings.Contains(err.Error(), hint) {
		err = fmt.Errorf("%w\nHINT: %s", err, hint)
	}
	return err
}

// serverAdvice returns the detail and the hint that the server sent with an error, if any.
func serverAdvice(err error) (detail, hint string) {
	var pgxError *pgconn.PgError
	var pqError interface{ Get(field byte) string }
	switch {
	case errors.As(err, &pgxError):
		return pgxError.Detail, pgxError.Hint
	case errors.As(err, &pqError):
		return pqError.Get('D'), pqError.Get('H')
	}
	return "", ""
}

func setupHint(err error) string {
	var network *net.OpError
	if errors.As(err, &network) && network.Op == "dial" || errors.As(err, new(*net.DNSError)) {
		return connectionHint
	}
	return setupHints[SQLState(err)]
}

// Describe returns an error's message for the log, including its detail and hint.
func Describe(err error) string { return fmt.Sprint(WithHint(err)) }

// SQLState returns the SQLSTATE of a server error from any driver, or "" for other errors.
func SQLState(err error) string {
	var e interface{ SQLState() string }
	if errors.As(err, &e) {
		return e.SQLState()
	}
	return ""
}
