// These functions follow the streams of cleartext HTTP/2. A request waits from the client's END_STREAM until the
// server's next HEADERS. So a stream on which the client still sends never waits. Of a request, they read only the five
// bytes that show gRPC.

#pragma once

#include "count.h"

// Unless the settings allow more, a longer message takes several frames.
#define FULL_FRAME_SIZE 16384

enum frame_type { DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION };
enum frame_flag { END_STREAM = 0x01, END_HEADERS = 0x04, PADDED = 0x08, HAS_PRIORITY = 0x20 };
enum error_code { REFUSED_STREAM = 7, CANCEL = 8 };

static __always_inline __u32 length_of(const struct frame *f)
{
	return f->length[0] << 16 | f->length[1] << 8 | f->length[2];
}

static __always_inline __u32 stream_of(const struct frame *f)
{
	return (__u32)f->stream[0] << 24 | f->stream[1] << 16 | f->stream[2] << 8 | f->stream[3];
}

// read_payload reads the start of the frame at a side's next_frame.
static __always_inline long read_payload(const struct packet *p, const struct framing *side, void *to, __u32 size)
{
	return read_data(p, side->next_frame + sizeof(struct frame) - p->seq, to, size);
}

// A server cancels a stream when the deadline of its call has passed, and may do so before the client.
static __always_inline void on_reset(const struct packet *p, const struct framing *side, __u64 wait)
{
	__u8 code[4];

	if (read_payload(p, side, code, sizeof(code)))
		return;
	if (code[3] == CANCEL)
		count_abandoned(p, wait);
	else if (p->from == SERVER && code[3] == REFUSED_STREAM)
		count_answer(p, wait, SHED);
	else if (p->from == SERVER)
		count_dropped(p);
}

// The order of these steps keeps open_streams from ever being too low.
static __always_inline void open_stream(struct conn *c, const struct stream_key *key, __u64 offset)
{
	struct stream s = { .offset = offset };

	__sync_fetch_and_add(&c->open_streams, 1);
	bpf_map_update_elem(&streams, key, &s, BPF_ANY);
	c->last_stream = key->id;
}

// close_stream fails if the other side has just closed it.
static __always_inline int close_stream(struct conn *c, const struct stream_key *key)
{
	if (bpf_map_delete_elem(&streams, key))
		return -1;
	__sync_fetch_and_add(&c->open_streams, -1);
	return 0;
}

// A server that replies within open streams works, although it ends no request.
static __always_inline void on_message(const struct packet *p, struct conn *c)
{
	if (p->from == SERVER && c->has_message)
		note_work(p, p->now);
	c->has_message = p->from == CLIENT;
}

// body_of looks at the first DATA of a request. gRPC begins each message with a flag for compression and its length.
static __always_inline enum body body_of(const struct packet *p, const struct framing *side)
{
	__u32 size, frame_size = length_of(&side->header);
	__u8 prefix[5];

	if (read_payload(p, side, prefix, sizeof(prefix)) || prefix[0] > 1 || prefix[1])
		return PLAIN_BODY;
	size = sizeof(prefix) + (prefix[2] << 16 | prefix[3] << 8 | prefix[4]);
	return size == frame_size || (size > frame_size && frame_size >= FULL_FRAME_SIZE) ? GRPC_BODY : PLAIN_BODY;
}

// Without gRPC, the answer is the server's HEADERS. on_plain_frame also gets the gRPC calls that body_of has missed, so
// it leaves out what may be their deadline.
static __always_inline enum answer on_plain_frame(const struct packet *p, struct stream *s, const struct frame *f, __u64 wait)
{
	if (f->type == DATA) {
		s->has_reply = 1; // a gRPC server can send a message before its client does
		return NO_ANSWER;
	}
	s->asked_at = 0;
	return f->flags & END_STREAM && wait >= MIN_TIMEOUT && p->server->speaks_grpc ? NO_ANSWER : SUCCESS;
}

// The answer to a gRPC call is its first message, because a server can send its HEADERS before it works. If the message
// comes much later, it may be the first event of a watch, so on_call_end decides.
static __always_inline enum answer on_call_frame(const struct packet *p, struct stream *s, const struct frame *f)
{
	__u64 headers_at = s->replied_at;

	if (s->has_reply)
		return NO_ANSWER;
	if (s->asked_at)
		note_work(p, p->now);
	s->asked_at = 0;
	s->replied_at = p->now;
	s->has_reply = f->type == DATA;
	return s->has_reply && p->now < headers_at + MIN_TIMEOUT ? SUCCESS : NO_ANSWER;
}

// gRPC's status is compressed, but a call that fails usually has no message. Nor has a harmless NOT_FOUND, so that is
// an error only if errors_fail. After a long wait, such an end is usually the call's deadline, and shows no work.
static __always_inline enum answer on_call_end(const struct packet *p, const struct conn *c, const struct stream *s, __u64 wait)
{
	if (s->has_reply)
		return wait < MIN_TIMEOUT || p->now < s->replied_at + MIN_TIMEOUT ? SUCCESS : NO_ANSWER;
	if (!p->server->errors_fail || s->called_at <= c->lost_at)
		return wait < MIN_TIMEOUT ? SUCCESS : NO_ANSWER;
	if (wait < MIN_TIMEOUT)
		return ERROR;
	count_late_error(p, wait);
	return NO_ANSWER;
}

static __noinline void on_server_frame(const struct packet *p, struct conn *c, struct stream *s, const struct frame *f)
{
	int is_trailers = f->type == HEADERS && f->flags & END_STREAM;
	__u64 called_at = s->called_at, wait = time_since(p, called_at);
	enum answer answer;

	if (is_trailers && !s->asked_at) {
		c->has_trailers = 1;
		p->server->speaks_grpc = 1;
	}
	if (s->body != GRPC_BODY)
		answer = on_plain_frame(p, s, f, wait);
	else
		answer = is_trailers ? on_call_end(p, c, s, wait) : on_call_frame(p, s, f);
	if (answer == NO_ANSWER || !called_at)
		return;
	s->called_at = 0;
	count_answer(p, wait, answer);
	note_work(p, p->now);
}

static __noinline void on_client_frame(const struct packet *p, struct stream *s, const struct framing *side)
{
	if (side->header.type == DATA && s->body == NO_BODY)
		s->body = body_of(p, side);
	if (side->header.flags & END_STREAM)
		s->asked_at = s->called_at = p->now;
}

// on_frame handles the frame that begins at a side's next_frame.
static __noinline void on_frame(const struct packet *p, struct conn *c, const struct framing *side)
{
	const struct frame *f = &side->header;
	struct stream_key key = { .conn = p->key, .first_byte = c->first_byte[CLIENT], .id = stream_of(f) };
	struct stream *s;

	if (f->type > HEADERS && f->type != RST_STREAM)
		return;
	if (f->type == DATA && !(f->flags & END_STREAM))
		on_message(p, c);
	if (p->from == CLIENT && f->type == HEADERS && key.id > c->last_stream)
		open_stream(c, &key, side->offset);
	s = bpf_map_lookup_elem(&streams, &key);
	if (!s)
		return;
	if (f->type == RST_STREAM) {
		__u64 asked_at = s->asked_at;

		if (!close_stream(c, &key) && asked_at > c->lost_at) // otherwise its answer may have been missed
			on_reset(p, side, time_since(p, asked_at));
	} else if (p->from == CLIENT) {
		on_client_frame(p, s, side);
	} else {
		on_server_frame(p, c, s, f);
		if (f->flags & END_STREAM)
			close_stream(c, &key);
	}
}
