// These functions follow cleartext HTTP/2 by the headers of its frames (RFC 9113). A request waits from the client's
// END_STREAM until the server's next HEADERS. So a stream on which the client still sends never waits.

#pragma once

#include "count.h"

#define PREFACE_SIZE 24
#define MAX_FRAMES_PER_PACKET 64
// The protocol allows larger frames. But no common library sends them, and the limit helps to recognise a frame.
#define MAX_FRAME_LENGTH (1 << 20)

enum frame_type { DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION };
enum frame_flag { END_STREAM = 0x01, END_HEADERS = 0x04, PADDED = 0x08, HAS_PRIORITY = 0x20 };
enum error_code { REFUSED_STREAM = 7, CANCEL = 8 };

struct frame {
	__u8 length[3], type, flags, stream[4];
};

static __always_inline __u32 length_of(const struct frame *f)
{
	return f->length[0] << 16 | f->length[1] << 8 | f->length[2];
}

static __always_inline __u32 stream_of(const struct frame *f)
{
	return (__u32)f->stream[0] << 24 | f->stream[1] << 16 | f->stream[2] << 8 | f->stream[3];
}

static __always_inline int is_plausible(const struct frame *f)
{
	if (f->type > CONTINUATION || length_of(f) > MAX_FRAME_LENGTH || f->stream[0] & 0x80)
		return 0;
	return f->type > RST_STREAM || stream_of(f) != 0;
}

// detect_http2 looks for the preface. On a connection that is older than the program, it looks for a request.
static __always_inline void detect_http2(const struct packet *p, struct conn *c)
{
	const struct frame *f = (const struct frame *)p->head;
	const __u8 *h = p->head;
	int is_preface = h[0] == 'P' && h[1] == 'R' && h[2] == 'I' && h[3] == ' ' && h[4] == '*';
	int is_request = f->type == HEADERS && (f->flags & ~(END_STREAM | PADDED | HAS_PRIORITY)) == END_HEADERS &&
			 f->stream[3] & 1 && length_of(f) > 0 && sizeof(*f) + length_of(f) <= p->size;

	if (!is_preface && !is_request)
		return;
	c->protocol = HTTP2;
	c->request = NO_REQUEST;
	c->next_frame[CLIENT] = p->seq + (is_preface ? PREFACE_SIZE : 0);
	c->next_frame[SERVER] = c->next_byte[SERVER];
}

// A server cancels a stream when the deadline of its call has passed, and may do so before the client.
static __always_inline void on_reset(const struct packet *p, __u32 at, __u64 wait)
{
	__u8 code[4];

	if (read_data(p, at + sizeof(struct frame), code, sizeof(code)))
		return;
	if (code[3] == CANCEL)
		count_abandoned(p, wait);
	else if (p->from == SERVER && code[3] == REFUSED_STREAM)
		count_answer(p, wait, SHED);
	else if (p->from == SERVER)
		count_dropped(p);
}

static __always_inline void on_frame(const struct packet *p, const struct conn *c, const struct frame *f, __u32 at)
{
	struct stream_key key = { .conn = p->key, .id = stream_of(f) };
	__u64 *found, asked_at;

	if (p->from == CLIENT && f->type <= HEADERS && f->flags & END_STREAM) {
		bpf_map_update_elem(&streams, &key, &p->now, BPF_ANY);
		return;
	}
	if (f->type != RST_STREAM && (p->from == CLIENT || f->type != HEADERS))
		return;
	found = bpf_map_lookup_elem(&streams, &key);
	if (!found)
		return;
	asked_at = *found;
	if (bpf_map_delete_elem(&streams, &key))
		return; // the other side has just ended it
	if (f->type == HEADERS) {
		count_answer(p, time_since(p, asked_at), SUCCESS);
		note_work(p, p->now);
	} else if (asked_at > c->lost_at) { // otherwise its answer may have been missed
		on_reset(p, at, time_since(p, asked_at));
	}
}

// After a gap, a split header or too many frames, follow_frames tries the start of each packet.
static __noinline void follow_frames(const struct packet *p, struct conn *c)
{
	__u32 *next_frame = p->from == SERVER ? &c->next_frame[SERVER] : &c->next_frame[CLIENT];
	int has_gap = (__s32)(*next_frame - p->seq) < 0;
	__u32 at = has_gap ? 0 : *next_frame - p->seq;
	struct frame f;

	if (has_gap && p->from == SERVER)
		c->lost_at = p->now;
	for (int i = 0; i < MAX_FRAMES_PER_PACKET; i++) {
		if (read_data(p, at, &f, sizeof(f)) || !is_plausible(&f))
			break;
		on_frame(p, c, &f, at);
		at += sizeof(f) + length_of(&f);
	}
	*next_frame = p->seq + at;
	if (at < p->size && p->from == SERVER)
		c->lost_at = p->now;
}
