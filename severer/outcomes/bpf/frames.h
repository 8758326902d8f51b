// These functions find the frames of cleartext HTTP/2 (RFC 9113). They read the headers of frames, and no request.
//
// While a side is_exact, they have seen each of its headers since the handshake. The severer relies on that to write
// a frame of its own. Otherwise they guess where a frame begins, which is good enough to count.

#pragma once

#include "streams.h"

#define PREFACE_SIZE 24
// The verifier of Linux 5.10 limits both loops. In a packet, the frames after MAX_COUNTED_FRAMES are only skipped.
#define MAX_COUNTED_FRAMES 64
#define MAX_SKIPPED_FRAMES 1024
// Linux 6.18 verifies 20,000 instructions for each frame of a loop, and allows a million. So frames are counted in rounds.
#define FRAMES_PER_ROUND 4
// The protocol allows larger frames. But they are rare, and the limit helps to recognise a frame.
#define MAX_LIKELY_LENGTH (1 << 20)
#define SETTING_SIZE 6
#define MAX_SETTINGS 12
#define MAX_STREAM_ID 0x7fffffff

// RFC 9113 defines the settings up to LAST_STANDARD_SETTING. gRPC's C core adds TRUE_BINARY_METADATA.
enum setting { LAST_STANDARD_SETTING = 6, TRUE_BINARY_METADATA = 0xfe03 };
enum setting_bit { HAS_SETTINGS = 1 << 0, SETS_TRUE_BINARY = 1 << 7 };

static __always_inline int is_plausible(const struct frame *f)
{
	if (f->type > CONTINUATION || length_of(f) > MAX_LIKELY_LENGTH || f->stream[0] & 0x80)
		return 0;
	return f->type > RST_STREAM || stream_of(f) != 0;
}

static __always_inline int is_preface(const struct packet *p)
{
	return p->head[0] == 'P' && p->head[1] == 'R' && p->head[2] == 'I' && p->head[3] == ' ' && p->head[4] == '*';
}

static __always_inline int begins_with_settings(const struct packet *p)
{
	struct frame f;

	return !read_data(p, 0, &f, sizeof(f)) && f.type == SETTINGS && !f.flags && !stream_of(&f) && length_of(&f) <= MAX_SETTINGS * SETTING_SIZE;
}

// begin_side looks at the first data of a side. The other side's packets may be on another processor meanwhile, so it
// leaves their framing alone.
static __noinline void begin_side(const struct packet *p, struct conn *c)
{
	if (p->from == CLIENT && !c->framing[CLIENT].offset && is_preface(p)) {
		c->framing[CLIENT] = (struct framing){ .next_frame = p->seq + PREFACE_SIZE, .offset = PREFACE_SIZE, .is_exact = 1 };
		c->has_preface = 1;
		c->protocol = HTTP2;
	} else if (p->from == SERVER && !c->framing[SERVER].offset && begins_with_settings(p)) {
		c->framing[SERVER] = (struct framing){ .next_frame = p->seq, .is_exact = 1 };
		if (c->next_byte[CLIENT] == c->first_byte[CLIENT])
			c->protocol = HTTP2;
	}
}

// detect_http2 looks for a client's preface or request on a connection that hasn't begun with HTTP/2, or is older than
// the program.
static __always_inline void detect_http2(const struct packet *p, struct conn *c)
{
	const struct frame *f = (const struct frame *)p->head;
	int is_request = f->type == HEADERS && (f->flags & ~(END_STREAM | PADDED | HAS_PRIORITY)) == END_HEADERS &&
			 f->stream[3] & 1 && length_of(f) > 0 && sizeof(*f) + length_of(f) <= p->size;

	if (!is_preface(p) && !is_request)
		return;
	c->protocol = HTTP2;
	c->request = NO_REQUEST;
	c->framing[CLIENT] = (struct framing){ .next_frame = p->seq + (is_request ? 0 : PREFACE_SIZE) };
	c->framing[SERVER] = (struct framing){ .next_frame = c->next_byte[SERVER] };
}

// note_settings reads which kinds of settings a side's first frame has. They tell which library it uses. A standard
// setting has the bit of its number.
static __noinline void note_settings(const struct packet *p, struct framing *side)
{
	__u32 at = side->next_frame - p->seq;
	__u8 settings = HAS_SETTINGS;
	struct frame f;
	__u16 id;

	if (read_data(p, at, &f, sizeof(f)) || f.type != SETTINGS || length_of(&f) > MAX_SETTINGS * SETTING_SIZE)
		return;
	for (__u32 i = 0; i < MAX_SETTINGS && i * SETTING_SIZE < length_of(&f); i++) {
		if (read_data(p, at + sizeof(f) + i * SETTING_SIZE, &id, sizeof(id)))
			return;
		id = bpf_ntohs(id);
		settings |= id <= LAST_STANDARD_SETTING ? 1 << id : id == TRUE_BINARY_METADATA ? SETS_TRUE_BINARY : 0;
	}
	side->settings = settings;
}

// lose_track notes that a header was missed.
static __always_inline void lose_track(const struct packet *p, struct conn *c, struct framing *side)
{
	side->is_exact = 0;
	side->header_size = 0;
	if (p->from == SERVER)
		c->lost_at = p->now;
}

// collect_header adds the packet's part of a header that takes several packets. It reports whether that is whole.
static __noinline int collect_header(const struct packet *p, struct framing *side)
{
	__u8 *header = (__u8 *)&side->header;

	for (__u32 i = 0; i < sizeof(side->header); i++) {
		if (i == side->header_size && !read_data(p, side->next_frame + i - p->seq, header + i, 1))
			side->header_size = i + 1;
	}
	return side->header_size == sizeof(side->header);
}

// next_header returns 0 if the packet has the whole header of the next frame.
static __always_inline int next_header(const struct packet *p, struct framing *side)
{
	if (read_data(p, side->next_frame - p->seq, &side->header, sizeof(side->header)))
		return -1;
	return side->is_exact || is_plausible(&side->header) ? 0 : -1;
}

// A GOAWAY with the highest stream ID refuses nothing. After any other, the severer must send none of its own.
static __always_inline void on_goaway(const struct packet *p, struct conn *c, struct framing *side)
{
	__u32 last_stream;

	c->is_draining = 1;
	if (read_payload(p, side, &last_stream, sizeof(last_stream)) || bpf_ntohl(last_stream) != MAX_STREAM_ID)
		side->is_exact = 0;
}

// advance moves to the end of a frame. No other frame may interrupt a block of headers (RFC 9113, section 4.3).
static __always_inline void advance(struct framing *side, const struct frame *f, __u32 size)
{
	int has_headers = f->type == HEADERS || f->type == PUSH_PROMISE || f->type == CONTINUATION;

	side->next_frame += size;
	side->offset += size;
	if (side->is_exact && (!has_headers || f->flags & END_HEADERS))
		side->boundary = side->offset;
}

static __always_inline void pass_frame(const struct packet *p, struct conn *c, struct framing *side)
{
	if (side->header.type == GOAWAY && p->from == SERVER)
		on_goaway(p, c, side);
	advance(side, &side->header, sizeof(side->header) + length_of(&side->header));
}

// count_round reports whether the packet may have more frames.
static __noinline int count_round(const struct packet *p, struct conn *c, struct framing *side)
{
	for (int i = 0; i < FRAMES_PER_ROUND; i++) {
		if (next_header(p, side))
			return 0;
		on_frame(p, c, side);
		pass_frame(p, c, side);
	}
	return 1;
}

int count_later_round(struct __sk_buff *skb, __u64 now);

static __always_inline void count_frames(const struct packet *p, struct conn *c, struct framing *side)
{
	int has_more = count_round(p, c, side);

	for (int i = FRAMES_PER_ROUND; i < MAX_COUNTED_FRAMES && has_more; i += FRAMES_PER_ROUND)
		has_more = count_later_round(p->skb, p->now);
}

// skip_frames finds the server's last boundary in a packet with more frames than can be counted. The answers among them
// are missed. It has few branches, because the verifier keeps each one of each round.
static __noinline void skip_frames(const struct packet *p, struct conn *c, struct framing *side)
{
	__u32 start = side->next_frame - p->seq, at = start;
	struct frame f, last = {};

	for (int i = 0; i < MAX_SKIPPED_FRAMES && !read_data(p, at, &f, sizeof(f)) && f.type != GOAWAY; i++) {
		at += sizeof(f) + length_of(&f);
		last = f;
	}
	if (at == start)
		return;
	c->lost_at = p->now;
	advance(side, &last, at - start);
}

// After a gap or too many frames, follow_frames tries the start of each packet.
static __always_inline void follow_frames(const struct packet *p, struct conn *c)
{
	struct framing *side = p->from == SERVER ? &c->framing[SERVER] : &c->framing[CLIENT];
	__s32 left;

	if ((__s32)(side->next_frame + side->header_size - p->seq) < 0) {
		lose_track(p, c, side);
		side->next_frame = p->seq;
	}
	if (side->offset == (p->from == CLIENT ? PREFACE_SIZE : 0))
		note_settings(p, side);
	if (side->header_size) {
		if (!collect_header(p, side))
			return;
		side->header_size = 0;
		on_frame(p, c, side);
		pass_frame(p, c, side);
	}
	count_frames(p, c, side);
	if (p->from == SERVER && side->is_exact)
		skip_frames(p, c, side);
	left = p->seq + p->size - side->next_frame;
	if (left > 0 && left < (__s32)sizeof(struct frame) && side->is_exact)
		collect_header(p, side);
	else if (left > 0)
		lose_track(p, c, side);
}
