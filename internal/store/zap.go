package store

import (
	"context"
	"log/slog"

	"go.uber.org/zap/zapcore"
)

// zapToSlogCore receives the log messages of the etcd client. It lowers their level, because the
// client warns of every failed attempt, and the store counts and logs these itself.
type zapToSlogCore struct{ log *slog.Logger }

func (z zapToSlogCore) slogLevel(l zapcore.Level) slog.Level {
	switch {
	case l >= zapcore.ErrorLevel:
		return slog.LevelWarn
	case l >= zapcore.InfoLevel:
		return slog.LevelDebug
	}
	return slog.LevelDebug - 4
}

func (z zapToSlogCore) Enabled(l zapcore.Level) bool {
	return z.log.Enabled(context.Background(), z.slogLevel(l))
}

func (z zapToSlogCore) With(fields []zapcore.Field) zapcore.Core {
	return zapToSlogCore{z.log.With(toSlogArgs(fields)...)}
}

func (z zapToSlogCore) Check(e zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if z.Enabled(e.Level) {
		return to.AddCore(e, z)
	}
	return to
}

func (z zapToSlogCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	args := append(toSlogArgs(fields), "detail", e.Message)
	z.log.Log(context.Background(), z.slogLevel(e.Level), "Message from the etcd client", args...)
	return nil
}

func (z zapToSlogCore) Sync() error { return nil }

func toSlogArgs(fields []zapcore.Field) []any {
	m := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		f.AddTo(m)
	}
	args := make([]any, 0, 2*len(m.Fields))
	for k, v := range m.Fields {
		args = append(args, k, v)
	}
	return args
}
