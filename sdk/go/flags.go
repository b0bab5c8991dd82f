package labrys

import (
	"flag"
	"os"
	"regexp"
	"strings"
)

// passedFlags are the flags of package testing that the inner process gets. The others select,
// repeat or profile tests, or report on them, which is the job of this process.
var passedFlags = map[string]bool{
	"test.short": true, "test.skip": true, "test.parallel": true, "test.failfast": true,
}

// ownFlags returns the arguments that the inner process gets. It is the same however its test was
// selected, so that a failing seed fails again.
func ownFlags() (kept []string) {
	for i := 1; i < len(os.Args); i++ {
		name, _, hasValue := strings.Cut(strings.TrimLeft(os.Args[i], "-"), "=")
		known := flag.Lookup(name)
		if known == nil || !strings.HasPrefix(name, "test.") || passedFlags[name] {
			kept = append(kept, os.Args[i])
		} else if _, isSwitch := known.Value.(interface{ IsBoolFlag() bool }); !isSwitch && !hasValue {
			i++
		}
	}
	return kept
}

func flagValue(name string) string {
	if known := flag.Lookup(name); known != nil {
		return known.Value.String()
	}
	return ""
}

// selectionOf returns the pattern for `-run` that selects only this test, and those of its subtests
// that the user has selected.
func selectionOf(test string) string {
	only := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	levels := strings.Split(test, "/")
	var narrowed []string
	for _, alternative := range splitPattern(flagValue("test.run"), '|') {
		patterns := splitPattern(alternative, '/')
		if !matchesLevels(patterns, levels) {
			continue
		}
		if len(patterns) <= len(levels) {
			return only
		}
		narrowed = append(narrowed, only+"/"+strings.Join(patterns[len(levels):], "/"))
	}
	if narrowed == nil {
		return only
	}
	return strings.Join(narrowed, "|")
}

func matchesLevels(patterns, levels []string) bool {
	for i := 0; i < len(patterns) && i < len(levels); i++ {
		// Package testing has refused a malformed pattern, and treats a space like this.
		if matches, _ := regexp.MatchString(strings.ReplaceAll(patterns[i], " ", "_"), levels[i]); !matches {
			return false
		}
	}
	return true
}

// splitPattern splits as `go help testflag` says: at each separator that is not in brackets.
func splitPattern(pattern string, separator byte) (parts []string) {
	start, depth, isInClass := 0, 0, false
	for i := 0; i < len(pattern); i++ {
		switch character := pattern[i]; {
		case character == '\\':
			i++
		case character == '[' || character == ']':
			isInClass = character == '['
		case isInClass:
		case character == '(':
			depth++
		case character == ')':
			depth--
		case character == separator && depth == 0:
			parts = append(parts, pattern[start:i])
			start = i + 1
		}
	}
	return append(parts, pattern[start:])
}
