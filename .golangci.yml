# Applies to every Go module. scripts/lint/lint.sh runs golangci-lint.
version: '2'

linters:
  default: standard
  exclusions:
    presets:
      - std-error-handling # allow ignoring the result of Close(), Fprintf() and the like

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
