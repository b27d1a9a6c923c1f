# shellcheck shell=bash
# Extracts code blocks from the manual. Source this file.

# block PAGE N: prints the page's Nth code block.
block()
{
	awk -v wanted="$2" '/^```/ { count += !inside; inside = !inside; next }
		inside && count == wanted' "$1"
}
