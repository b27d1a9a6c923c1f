//go:build !go1.25

// Go before 1.21 ignores the version in a dependency's go.mod, and only reports missing standard
// packages. This conflicting package name makes the build error say what is needed.

package jobq_needs_go_1_25_or_later
