#!/bin/bash
# Prints code blocks from the manual, so that a suite can run them. Run this file, or source it and
# call blocks. It fails unless some block meets all the conditions.
#
#	blocks.sh PAGE [heading=TEXT] [language=NAME] [suite=NAME] [text=TEXT] [number=N] [after=TEXT]
#
# "heading" is the closest one above the block, "text" is part of its code, and "number" counts all
# of the page's blocks. "after" is printed after each block.
#
# We record each block in $JOBQ_BLOCKS_LOG, and check.sh fails a suite that has not asked for all of
# those marked with its name. So ask for a block in the test that runs it.

blocks()
{
	awk -v page="${1##*/}" -v record="${JOBQ_BLOCKS_LOG:-/dev/null}" -v request="$*" '
		!start && sub(/^#+ /, "") { section = $0 }
		!start && /^```/ { start = FNR; fence = $0 " "; code = ""; count++; next }
		start && !/^```/ { code = code $0 "\n"; next }
		start && (heading == "" || heading == section) && (number == "" || number == count) &&
				(language == "" || index(fence, "```" language " ")) &&
				(suite == "" || index(fence, " suite=" suite " ")) &&
				(text == "" || index(code, text)) {
			printf "%s%s", code, after
			print page ":" start >>record
			found = 1
		}
		{ start = 0 }
		END {
			if (!found) print "error: no code block matches " request >"/dev/stderr"
			exit !found
		}' "${@:2}" "$1"
}

[ "${BASH_SOURCE[0]}" != "$0" ] || blocks "$@"
