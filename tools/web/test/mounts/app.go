// The Go test applications. application.py describes what they serve.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"log"
	"net/http"
	"net/url"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"

	"jobq"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func authorize(r *http.Request) (user jobq.DashboardUser, err error) {
	cookie, err := r.Cookie("user")
	if err != nil {
		return user, err
	}
	text := []byte(must(url.PathUnescape(cookie.Value)))
	if err := json.Unmarshal(text, &user); !json.Valid(text) {
		return user, err
	}
	return user, nil
}

func serve[Pool *pgxpool.Pool | *sql.DB](pool Pool, hold func()) {
	for _, prefix := range []string{"/admin/jobs", "/hidden"} {
		options := jobq.DashboardOptions{Authorize: authorize, HidePayloads: prefix == "/hidden"}
		handler := http.StripPrefix(prefix, jobq.Dashboard(pool, options))
		http.Handle(prefix, handler)
		http.Handle(prefix+"/", handler)
	}
	http.HandleFunc("/hold", func(http.ResponseWriter, *http.Request) { hold() })
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[2], nil))
}

func main() {
	if os.Args[1] == "go-pgx" {
		ctx := context.Background()
		pool := must(pgxpool.New(ctx, "pool_max_conns=4"))
		serve(pool, func() { must(pool.Exec(ctx, "SELECT hold()", pgx.QueryExecModeExec)) })
	} else {
		pool := must(sql.Open("pgx", ""))
		pool.SetMaxOpenConns(4)
		serve(pool, func() { must(pool.Exec("SELECT hold()")) })
	}
}
