# shellcheck shell=bash
# Extracts code examples from a Markdown page, so that tests can run them. Source this file.

# blocks PAGE HEADING LANGUAGE: prints the code blocks in this language, from the heading up to the
# next heading of any level.
blocks()
{
	awk -v heading="$2" -v fence="\`\`\`$3" '
		!open && sub(/^#+ /, "") { here = $0 == heading }
		/^```/ { open = !open; wanted = here && open && $1 == fence; next }
		wanted' "$1"
}
