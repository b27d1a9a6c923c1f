package errtext

// This file builds the first line of a stored error, from which the server derives the error kind.
// All client libraries follow the same rules, described in doc/reference/workers.md.
//
// Lengths are measured in words, or with IDs removed, so that an ID's length cannot change the
// kind.

import (
	"regexp"
	"slices"
	"strings"
)

const (
	minSummaryWords     = 8   // a first line with fewer words may be just a heading
	wordsAfterShortLine = 5   // words to append to a short line; more might include job data
	wordsAfterLeadIn    = 20  // words to add to a line that ends in a colon or an opening bracket
	errorKindBytes      = 180 // when grouping errors, the server may ignore text past this offset
	maxPartBytes        = 300 // the server reads only the start of an error
)

var (
	wordPattern        = regexp.MustCompile(`\S*[\pL\pN]\S*`)
	partialWordPattern = regexp.MustCompile(`[!#-~]*$`)
	leadInPattern      = regexp.MustCompile(`^(.*[:[{(])?\s*\n`)
	idPattern          = regexp.MustCompile(`[\w.:/@+-]*[\d@][\w.:/@+-]*`)
)

// summaryLine condenses the message to one line, and appends the first root cause that the line
// does not already include.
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

// prependSummary returns the summary line followed by the full error text. If one already begins
// with the other, only the longer one is returned.
func prependSummary(line, text string) []string {
	switch {
	case strings.HasPrefix(line, text):
		return []string{line}
	case strings.HasPrefix(text, line+"\n"):
		return []string{text}
	}
	return []string{line, text}
}

// truncate shortens text to about maxPartBytes. It cuts at a word boundary, because the dashboard
// could not recognize and redact a partial secret.
func truncate(text string) string {
	if len(text) <= maxPartBytes {
		return text
	}
	return partialWordPattern.ReplaceAllString(
		strings.ToValidUTF8(text[:maxPartBytes], ""), "") + "..."
}

// toSingleLine returns a message's first line. If that line is short or only introduces what
// follows, words from the following lines are appended.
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

// includesCause reports whether cause appears early enough in line to be part of the error kind.
func includesCause(line, cause string) bool {
	before, _, found := strings.Cut(line, cause)
	return found &&
		(before == "" || len(idPattern.ReplaceAllString(before+cause, "?")) <= errorKindBytes)
}
