# shellcheck shell=bash
# Takes code from a page of the manual. Source this file.

# block PAGE N: prints the Nth block of code of the page.
block()
{
	awk -v wanted="$2" '/^```/ { count += !inside; inside = !inside; next }
		inside && count == wanted' "$1"
}
