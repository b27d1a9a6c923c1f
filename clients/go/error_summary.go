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
	shortLine      = 8   // a first line with fewer words may be just a heading
	afterShortLine = 5   // words to add; more would tend to include the job's data
	afterOpening   = 20  // words to add to a line that ends in a colon or an opening bracket
	visibleBytes   = 180 // how much of a line is sure to be part of its kind
	partBytes      = 300 // the server reads only the start of an error
)

var (
	wordPattern    = regexp.MustCompile(`\S*[\pL\pN]\S*`)
	cutWordPattern = regexp.MustCompile(`[!#-~]*$`)
	openingPattern = regexp.MustCompile(`^(.*[:[{(])?\s*\n`)
	idPattern      = regexp.MustCompile(`[\w.:/@+-]*[\d@][\w.:/@+-]*`)
)

// summary returns the message on one line, followed by the first root cause that it does not
// mention.
func summary(message string, rootCauses []string) string {
	line := oneLine(message)
	for _, root := range rootCauses {
		if cause := oneLine(root); !mentions(line, cause) {
			if line == "" {
				return cause
			}
			return clip(line) + "; caused by " + cause
		}
	}
	return line
}

// summarized returns the parts with which a stored error begins: its summary, and any more of its
// text.
func summarized(line, text string) []string {
	switch {
	case strings.HasPrefix(line, text):
		return []string{line}
	case strings.HasPrefix(text, line+"\n"):
		return []string{text}
	}
	return []string{line, text}
}

// clip truncates between words, because the dashboard cannot recognize half of a secret.
func clip(text string) string {
	if len(text) <= partBytes {
		return text
	}
	return cutWordPattern.ReplaceAllString(strings.ToValidUTF8(text[:partBytes], ""), "") + "..."
}

// oneLine returns a message's first line, continued from the following lines if it says too little.
func oneLine(message string) string {
	lines := strings.Split(strings.TrimSpace(message), "\n")
	line, rest := strings.TrimSpace(lines[0]), lines[1:]
	opens, wanted := openingPattern.MatchString(message), afterShortLine
	if opens {
		wanted = afterOpening
	} else if len(wordPattern.FindAllString(line, shortLine)) == shortLine {
		return line
	}
	for i, next := range rest {
		for _, word := range strings.Fields(next) {
			if wanted == 0 {
				for _, last := range slices.Backward(rest[i:]) {
					if !wordPattern.MatchString(last) {
						continue
					}
					if !opens {
						return line + " [...]"
					}
					return clip(line) + " [...] " + clip(strings.TrimSpace(last))
				}
				return line
			}
			line += " " + word
			if wordPattern.MatchString(word) {
				wanted--
			}
		}
	}
	return line
}

// mentions reports whether the line has the cause early enough for it to be part of the kind.
func mentions(line, cause string) bool {
	before, _, found := strings.Cut(line, cause)
	return found &&
		(before == "" || len(idPattern.ReplaceAllString(before+cause, "?")) <= visibleBytes)
}
