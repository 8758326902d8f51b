// These functions follow the streams of cleartext HTTP/2. A request waits from the client's END_STREAM until the
// server's next HEADERS. So a stream on which the client still sends never waits.

#pragma once

#include "count.h"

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

// A server cancels a stream when the deadline of its call has passed, and may do so before the client.
static __always_inline void on_reset(const struct packet *p, const struct framing *side, __u64 wait)
{
	__u8 code[4];

	if (read_data(p, side->next_frame + sizeof(struct frame) - p->seq, code, sizeof(code)))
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

// gRPC ends a call with an error if its first HEADERS end the stream. After a long wait, that is usually the call's
// deadline, which the server has noticed a moment before the client. So it counts neither as an answer nor as a failure.
static __always_inline void on_server_headers(const struct packet *p, struct conn *c, __u64 asked_at, int ends_side)
{
	__u64 wait = time_since(p, asked_at);

	if (!asked_at && ends_side) {
		c->has_trailers = 1;
		p->server->speaks_grpc = 1;
	} else if (asked_at && (!ends_side || wait < MIN_TIMEOUT || !p->server->speaks_grpc)) {
		count_answer(p, wait, SUCCESS);
		note_work(p, p->now);
	}
}

// on_frame handles the frame that begins at a side's next_frame.
static __noinline void on_frame(const struct packet *p, struct conn *c, const struct framing *side)
{
	const struct frame *f = &side->header;
	struct stream_key key = { .conn = p->key, .first_byte = c->first_byte[CLIENT], .id = stream_of(f) };
	int ends_side = f->type <= HEADERS && f->flags & END_STREAM;
	struct stream *s;
	__u64 asked_at;

	if (f->type == DATA && !ends_side)
		on_message(p, c);
	if (f->type != HEADERS && f->type != RST_STREAM && !ends_side)
		return;
	if (p->from == CLIENT && f->type == HEADERS && key.id > c->last_stream)
		open_stream(c, &key, side->offset);
	s = bpf_map_lookup_elem(&streams, &key);
	if (!s)
		return;
	asked_at = s->asked_at;
	if (f->type == RST_STREAM) {
		if (!close_stream(c, &key) && asked_at > c->lost_at) // otherwise its answer may have been missed
			on_reset(p, side, time_since(p, asked_at));
	} else if (p->from == CLIENT) {
		s->asked_at = ends_side ? p->now : 0;
	} else {
		s->asked_at = 0;
		if (f->type == HEADERS)
			on_server_headers(p, c, asked_at, ends_side);
		if (ends_side)
			close_stream(c, &key);
	}
}
