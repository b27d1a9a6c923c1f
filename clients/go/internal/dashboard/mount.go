// Package dashboard serves the web dashboard from an application's pool.
package dashboard

import (
	"cmp"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	protocolVersion    = 1
	maxIdempotencyKeys = 1000
	routeLookupSQL     = "SELECT route, content FROM jobq._dashboard() WHERE path = $1"
	setUserSQL         = "SELECT pg_catalog.set_config('jobq_web.user', $1, true)"
)

// Mount serves the files and statements that the extension provides. tools/web/README.md
// describes the protocol.
type Mount struct {
	Source any           // a *pgxpool.Pool or a *sql.DB
	Slots  chan struct{} // limits the connections in use
	// Authorize returns the user's name and "read" or "write", or "" to deny the request.
	Authorize    func(*http.Request) (user, access string, err error)
	HidePayloads bool
	Info, Warn   func(message string, args ...any)

	mu              sync.Mutex
	idempotencyKeys []string // keys of recent write requests, oldest first
}

type dashboardRoute struct {
	Protocol        int
	Access          string
	Headers         map[string]string
	Settings, Audit string
	MaxResponse     int
	Statuses        map[string]int
	Needs           map[string]json.RawMessage
}

// dashboardCall holds the state of one dashboard request.
type dashboardCall struct {
	request        *http.Request
	path           string // relative to the mount, without a leading slash
	user, access   string // see Authorize
	body           string
	route          dashboardRoute
	auditArguments string // for the audit log; set just before a write is executed
}

type dashboardResponse struct {
	status  int
	headers map[string]string
	body    []byte
}

func (m *Mount) serve(c *dashboardCall) dashboardResponse {
	var body []byte
	err := m.transaction(c.request.Context(), func(query dashboardQuery) (err error) {
		body, err = c.lookUpRoute(query)
		if err == nil && c.request.Method == "POST" {
			body, err = m.run(c, query, string(body))
		}
		return err
	})
	response := dashboardResponse{http.StatusOK, c.route.Headers, body}
	if etag := c.route.Headers["ETag"]; err != nil {
		response = m.toHTTPError(c, err).response(c.request.Method)
	} else if etag != "" && strings.Contains(c.request.Header.Get("If-None-Match"), etag) {
		response.status, response.body = http.StatusNotModified, nil
	}
	if c.route.Access == "write" {
		m.Info("dashboard change", "user", c.user,
			"function", strings.TrimPrefix(c.path, "api/"),
			"status", response.status, "arguments", c.auditArguments)
	}
	return response
}

// lookUpRoute looks up the request path and sets c.route. It returns the route's content, which is
// either a static file or a SQL statement.
func (c *dashboardCall) lookUpRoute(query dashboardQuery) (content []byte, err error) {
	var route string
	err = query(routeLookupSQL, cmp.Or(c.path, "index.html")).Scan(&route, &content)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, errNotFound
	} else if err != nil {
		return nil, err
	}
	err = json.Unmarshal([]byte(route), &c.route)
	if c.route.Protocol != protocolVersion {
		return nil, requestError(503,
			fmt.Sprintf("The extension uses dashboard protocol %d, not %d.",
				c.route.Protocol, protocolVersion),
			"Install the jobq library that matches the extension's version.")
	}
	return content, err
}

// run executes the call's statement, and returns the response body.
func (m *Mount) run(
	c *dashboardCall, query dashboardQuery, statement string,
) ([]byte, error) {
	payloads := "shown"
	if m.HidePayloads {
		payloads = "hidden"
	}
	zone := cmp.Or(c.request.Header.Get("Time-Zone"), "UTC")
	if err := query(c.route.Settings, payloads, zone).Scan(new(string)); err != nil {
		return nil, err
	}
	if c.route.Access != "read" {
		if c.access != "write" {
			return nil, &httpError{status: 403, Code: "25006",
				Message: "You have read-only access."}
		}
		if m.isDuplicate(c) {
			return nil, errOutcomeUnknown
		}
		user := hex.EncodeToString([]byte(c.user))
		if err := query(setUserSQL, user).Scan(new(string)); err != nil {
			return nil, err
		}
		if err := query(c.route.Audit, c.body).Scan(&c.auditArguments); err != nil {
			return nil, err
		}
	}
	var body []byte
	started := time.Now()
	if err := query(statement, c.body).Scan(&body); err != nil {
		return nil, err
	}
	milliseconds := time.Since(started).Seconds() * 1000
	c.route.Headers["Server-Timing"] = fmt.Sprintf("db;dur=%.1f", milliseconds)
	if len(body) > c.route.MaxResponse {
		return nil, &httpError{status: 500, Code: "54000", Message: "The response is too large."}
	}
	if c.route.Needs != nil {
		return json.Marshal(map[string]any{
			"user":  map[string]string{"name": c.user, "access": c.access},
			"needs": c.route.Needs[c.access], "who": json.RawMessage(body),
		})
	}
	return body, nil
}

// isDuplicate records the call's idempotency key, and reports whether it was already known.
// Browsers resend a request if the connection breaks before the response arrives.
func (m *Mount) isDuplicate(c *dashboardCall) bool {
	header := c.request.Header.Get("Idempotency-Key")
	if header == "" {
		return false
	}
	key := fmt.Sprintf("%q %.100s", c.user, header)
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.Contains(m.idempotencyKeys, key) {
		return true
	}
	if len(m.idempotencyKeys) == maxIdempotencyKeys {
		m.idempotencyKeys = m.idempotencyKeys[1:]
	}
	m.idempotencyKeys = append(m.idempotencyKeys, key)
	return false
}
