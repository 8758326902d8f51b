package main

import (
	"fmt"
	"regexp"
	"slices"
)

// eventCommentPattern matches the comment of an Event's reason: the type, the kind of object, and the meaning.
var eventCommentPattern = regexp.MustCompile(`^\((Normal|Warning|Warning or Normal) on a (\w+)\): (.+)$`)

// eventsTable lists the named reasons of Events. Without names, it lists all.
func eventsTable(root string, names []string) (string, error) {
	events, err := parseAPIConstants(root, "Event")
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, event := range events {
		if len(names) > 0 && !slices.Contains(names, event.value) {
			continue
		}
		m := eventCommentPattern.FindStringSubmatch(event.comment)
		if m == nil {
			return "", fmt.Errorf("the comment of %[1]s lacks the type and the object: write %[1]s (Warning on a Presence): …", event.name)
		}
		rows = append(rows, []string{"`" + event.value + "`", m[1], m[2], commentToMarkdown(m[3])})
	}
	if len(rows) < len(names) {
		return "", fmt.Errorf("only %d of %d Events exist", len(rows), len(names))
	}
	return markdownTable([]string{"reason", "type", "object", "meaning"}, rows), nil
}
