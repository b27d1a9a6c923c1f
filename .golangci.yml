# Applies to every Go module. scripts/lint/lint.sh runs golangci-lint.
version: '2'

linters:
  default: standard
  settings:
    errcheck:
      exclude-functions:
        - (github.com/jackc/pgx/v5.Tx).Rollback # a deferred rollback always fails after a commit
  exclusions:
    rules:
      # These files provide helpers for code outside their module.
      - path: clients/go/test/main_test\.go|test/docs/prelude/
        linters: [unused]
    presets:
      - std-error-handling # allow ignoring the result of Close(), Fprintf() and the like

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
