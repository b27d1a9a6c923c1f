package jobq

// The first line of a stored error, from which the server derives the error kind. All libraries
// follow the same rule, which doc/reference/workers.md describes.
//
// Text is measured in words, or without its IDs, so that an ID's length cannot change the kind.

import (
	"regexp"
	"slices"
	"strings"
)

const (
	minSummaryWords     = 8   // a first line with fewer words may be just a heading
	wordsAfterShortLine = 5   // words to add; more would tend to include the job's data
	wordsAfterLeadIn    = 20  // words to add to a line that ends in a colon or an opening bracket
	errorKindBytes      = 180 // how much of a line is sure to be part of its kind
	maxPartBytes        = 300 // the server reads only the start of an error
)

var (
	wordPattern        = regexp.MustCompile(`\S*[\pL\pN]\S*`)
	partialWordPattern = regexp.MustCompile(`[!#-~]*$`)
	leadInPattern      = regexp.MustCompile(`^(.*[:[{(])?\s*\n`)
	idPattern          = regexp.MustCompile(`[\w.:/@+-]*[\d@][\w.:/@+-]*`)
)

// summaryLine returns the message on one line, followed by the first root cause that it does not
// mention.
func summaryLine(message string, rootCauses []string) string {
	line := toSingleLine(message)
	for _, root := range rootCauses {
		if cause := toSingleLine(root); !includesCause(line, cause) {
			if line == "" {
				return cause
			}
			return truncate(line) + "; caused by " + cause
		}
	}
	return line
}

// prependSummary returns the parts with which a stored error begins: its summary, and any more of its
// text.
func prependSummary(line, text string) []string {
	switch {
	case strings.HasPrefix(line, text):
		return []string{line}
	case strings.HasPrefix(text, line+"\n"):
		return []string{text}
	}
	return []string{line, text}
}

// truncate truncates between words, because the dashboard cannot recognize half of a secret.
func truncate(text string) string {
	if len(text) <= maxPartBytes {
		return text
	}
	return partialWordPattern.ReplaceAllString(strings.ToValidUTF8(text[:maxPartBytes], ""), "") + "..."
}

// toSingleLine returns a message's first line, continued from the following lines if it says too little.
func toSingleLine(message string) string {
	lines := strings.Split(strings.TrimSpace(message), "\n")
	line, rest := strings.TrimSpace(lines[0]), lines[1:]
	isLeadIn, wordsLeft := leadInPattern.MatchString(message), wordsAfterShortLine
	if isLeadIn {
		wordsLeft = wordsAfterLeadIn
	} else if len(wordPattern.FindAllString(line, minSummaryWords)) == minSummaryWords {
		return line
	}
	for i, next := range rest {
		for _, word := range strings.Fields(next) {
			if wordsLeft == 0 {
				for _, last := range slices.Backward(rest[i:]) {
					if !wordPattern.MatchString(last) {
						continue
					}
					if !isLeadIn {
						return line + " [...]"
					}
					return truncate(line) + " [...] " + truncate(strings.TrimSpace(last))
				}
				return line
			}
			line += " " + word
			if wordPattern.MatchString(word) {
				wordsLeft--
			}
		}
	}
	return line
}

// includesCause reports whether the line has the cause early enough for it to be part of the kind.
func includesCause(line, cause string) bool {
	before, _, found := strings.Cut(line, cause)
	return found &&
		(before == "" || len(idPattern.ReplaceAllString(before+cause, "?")) <= errorKindBytes)
}
