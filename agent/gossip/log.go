package gossip

import (
	"bytes"
	"context"
	"log/slog"
)

// memberlistLogWriter sends memberlist's log lines, such as "[WARN] memberlist: …", to a slog.Logger. It
// lowers the level of warnings and errors, because they usually only mean that another agent doesn't answer.
type memberlistLogWriter struct{ logger *slog.Logger }

var slogLevelByPrefix = map[string]slog.Level{
	"DEBUG": slog.LevelDebug,
	"INFO":  slog.LevelDebug,
	"WARN":  slog.LevelInfo,
	"ERR":   slog.LevelInfo,
}

// Write logs one line from memberlist's log.Logger.
func (w *memberlistLogWriter) Write(line []byte) (int, error) {
	text, level := bytes.TrimSpace(line), slog.LevelInfo
	if rest, ok := bytes.CutPrefix(text, []byte("[")); ok {
		if name, rest, ok := bytes.Cut(rest, []byte("] ")); ok {
			if l, known := slogLevelByPrefix[string(name)]; known {
				text, level = rest, l
			}
		}
	}
	if w.logger.Enabled(context.Background(), level) {
		text = bytes.TrimPrefix(text, []byte("memberlist: "))
		w.logger.Log(context.Background(), level, "Message from memberlist", "text", string(text))
	}
	return len(line), nil
}
