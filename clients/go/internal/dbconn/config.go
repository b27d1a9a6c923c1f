package dbconn

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

type ConfigFunc = func(context.Context) (*pgx.ConnConfig, error)

// NewConfigSource converts a Database to a ConfigFunc. A URL or fixed configuration is validated
// immediately, because retrying could never fix it.
func NewConfigSource(database any) (source ConfigFunc, err error) {
	switch given := database.(type) {
	case string:
		source = func(context.Context) (*pgx.ConnConfig, error) { return pgx.ParseConfig(given) }
	case *pgx.ConnConfig:
		source = func(context.Context) (*pgx.ConnConfig, error) { return given, nil }
	case ConfigFunc:
		if given != nil {
			return given, nil
		}
		return NewConfigSource((*pgx.ConnConfig)(nil))
	}
	_, err = loadConfig(context.Background(), source)
	return source, err
}

// loadConfig calls source and returns a copy of the configuration, which the caller may modify.
func loadConfig(ctx context.Context, source ConfigFunc) (*pgx.ConnConfig, error) {
	config, err := source(ctx)
	switch {
	case err != nil && (strings.Contains(err.Error(), "failed to parse as URL") ||
		strings.Contains(err.Error(), "invalid port")):
		// Don't pass these errors on, because they can contain all or part of the password.
		return nil, errors.New("the database URL is malformed: use the form " +
			"postgresql://user@host:port/dbname, and percent-encode special characters in the " +
			"password")
	case err != nil:
		return nil, err
	case config == nil || config.BuildFrontend == nil: // pgx would panic
		return nil, errors.New("the worker's connection config must be created by " +
			"pgx.ParseConfig. If it comes from pgxpool.New2 or pgx.Connect2, pass the URL instead")
	}
	return config.Copy(), nil
}

// Config returns the configuration for one connection attempt, with the worker's defaults
// filled in for anything that the application has not set.
func Config(ctx context.Context, source ConfigFunc, worker string) (*pgx.ConnConfig, error) {
	config, err := loadConfig(ctx, source)
	if err != nil {
		return nil, err
	}
	params := map[string]string{"application_name": "jobq " + worker}
	for name, value := range config.RuntimeParams {
		// The URL may be shared with a pgxpool, whose pool_* parameters the server would reject.
		if !strings.HasPrefix(name, "pool_") && (value != "" || name != "application_name") {
			params[name] = value
		}
	}
	// The server defaults to the database's encoding, and pgx does not convert text to UTF-8.
	params["client_encoding"] = "UTF8"
	config.RuntimeParams = params
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = ConnectTimeout
	}
	config.DialFunc = withKeepalive(config.DialFunc)
	if config.ValidateConnect == nil && os.Getenv("PGTARGETSESSIONATTRS") == "" &&
		!strings.Contains(config.ConnString(), "target_session_attrs") {
		config.ValidateConnect = checkWritable
	}
	return config, nil
}

// withKeepalive wraps dial to send TCP keepalives every second while idle. This lets the worker
// detect a dead connection quickly when a failover moves the IP address to another server.
func withKeepalive(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if tcp, ok := conn.(*net.TCPConn); ok && err == nil {
			_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
				Enable: true, Idle: time.Second, Interval: time.Second, Count: 10,
			})
		}
		return conn, err
	}
}

// connectingKey marks the context of a connection attempt.
type connectingKey struct{}

// withoutCancelRequests wraps dial so that it only works for a context with connectingKey. Whenever
// a statement times out or its connection breaks, pgx dials again to send a cancel request, which
// can crash PgBouncer before 1.21. If that dial fails, pgx just closes the connection.
func withoutCancelRequests(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if ctx.Value(connectingKey{}) == nil {
			return nil, errors.New("the worker does not send cancel requests")
		}
		return dial(ctx, network, address)
	}
}

func checkWritable(ctx context.Context, pg *pgconn.PgConn) error {
	r := pg.ExecParams(ctx, "SHOW transaction_read_only", nil, nil, nil, nil).Read()
	if r.Err == nil && string(r.Rows[0][0]) != "off" {
		return errors.New("the server is read-only")
	}
	return r.Err
}
