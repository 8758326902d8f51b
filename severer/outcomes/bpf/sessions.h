// These functions follow sessions, which package session defines. A session's client sends many messages that expect no
// answer. So a message counts as a request in only two cases:
//
//   - Its protocol demands an answer, as it does for a ping.
//   - The connection has had messages of that size before, and each has got its answer at once. That is how the
//     heartbeat of an application looks.

#pragma once

#include "turns.h"

#define MAX_SIGNATURES 24
#define MAX_CONTINUATIONS 16
// Any long stream of random bytes would fit a continuation at some time. So only this many bytes of a connection count.
#define MAX_SEARCHED_BYTES 4096
// An answer within PROMPT_TIME belongs to the message before it. policy.LateSessionWait equals LATE_TIME.
#define PROMPT_TIME (100 * MILLISECOND)
#define LATE_TIME (250 * MILLISECOND)
// From MIN_PROMPT_ANSWERS on, similar messages are requests. NO_HEARTBEAT means that one of them has got no answer.
#define MIN_PROMPT_ANSWERS 4
#define NO_HEARTBEAT 255
// A counter in a heartbeat can make it this much longer.
#define SIZE_TOLERANCE 2

// RFC 6455, section 5.2
#define HAS_MASK 0x80
#define HAS_SHORT_LENGTH 126

enum role { NO_ROLE, OPENS, SUBSCRIBES, ASKS, CONTINUES };

struct signature {
	__u32 value[3], mask[3];
	__u8 kind, role;
	__s8 size_offset;
	__u8 padding[5];
};

// The loader sets these from session.Signatures and session.Continuations.
const volatile struct signature signatures[MAX_SIGNATURES];
const volatile struct signature continuations[MAX_CONTINUATIONS];

union start {
	__u8 bytes[12];
	__u32 words[3];
};

// find_signature returns the role of the first signature that fits, and its kind in the second byte. With a kind, only
// its signatures fit. It isn't static, so the verifier checks it only once.
__noinline int find_signature(__u32 first, __u32 second, __u32 third, __u32 kind, __u32 skipped_role)
{
	for (__u32 i = 0; i < MAX_SIGNATURES; i++) {
		const volatile struct signature *s = &signatures[i];

		if (((first & s->mask[0]) ^ s->value[0]) | ((second & s->mask[1]) ^ s->value[1]) | ((third & s->mask[2]) ^ s->value[2]))
			continue;
		if (s->role != skipped_role && (kind == NO_SESSION || kind == s->kind))
			return s->kind << 8 | s->role;
	}
	return 0;
}

// find_continuation returns the kind of the first continuation that fits a packet. stated_size is its second byte.
__noinline int find_continuation(__u32 first, __u32 second, int size, int stated_size)
{
	for (__u32 i = 0; i < MAX_CONTINUATIONS; i++) {
		const volatile struct signature *s = &continuations[i];

		if (((first & s->mask[0]) ^ s->value[0]) | ((second & s->mask[1]) ^ s->value[1]))
			continue;
		if (!s->size_offset || size == stated_size + s->size_offset)
			return s->kind;
	}
	return NO_SESSION;
}

// read_frame_start reads the first byte of a WebSocket frame, and the first four of its payload.
static __always_inline void read_frame_start(const struct packet *p, union start *start)
{
	__u8 header[2];
	__u32 mask_and_payload[2];

	if (read_data(p, 0, header, sizeof(header)) || !(header[1] & HAS_MASK))
		return;
	start->bytes[0] = header[0];
	if (read_data(p, header[1] == (HAS_MASK | HAS_SHORT_LENGTH) ? 4 : 2, mask_and_payload, sizeof(mask_and_payload)))
		return;
	mask_and_payload[1] ^= mask_and_payload[0];
	__builtin_memcpy(&start->bytes[1], &mask_and_payload[1], sizeof(__u32));
}

// read_start leaves zeros after the end of a short packet.
static __always_inline void read_start(const struct packet *p, union start *start)
{
	if (p->size >= sizeof(p->head))
		__builtin_memcpy(start, p->head, sizeof(p->head));
	else if (read_data(p, 0, start, 6))
		read_data(p, 0, start, 2);
}

// continue_session finds the protocol of an upgraded connection, or of one that is older than the program.
static __always_inline void continue_session(const struct packet *p, struct conn *c, const union start *start)
{
	int is_unknown = c->session == NO_SESSION && !c->has_handshake && p->seq - c->first_byte[CLIENT] < MAX_SEARCHED_BYTES;
	int kind;

	if (!is_unknown && c->session != UPGRADED)
		return;
	kind = find_continuation(start->words[0], start->words[1], p->size, start->bytes[1]);
	if (kind == WEBSOCKET || (kind != NO_SESSION && is_unknown)) {
		c->session = kind;
		c->is_one_way = 0;
		if (is_unknown)
			c->request = NO_REQUEST;
	}
}

// follow_session notes whether a client's packet begins or ends a session. It returns whether the packet is one that its
// protocol obliges the server to answer.
static __noinline int follow_session(const struct packet *p, struct conn *c, int is_first)
{
	union start start = {};
	int found;

	read_start(p, &start);
	continue_session(p, c, &start);
	if (c->session == WEBSOCKET || c->session == UPGRADED) {
		start = (union start){};
		read_frame_start(p, &start);
		return find_signature(start.words[0], start.words[1], start.words[2], WEBSOCKET, OPENS);
	}
	if (c->session == NO_SESSION) {
		found = find_signature(start.words[0], start.words[1], start.words[2], NO_SESSION, ASKS);
		if ((__u8)found == SUBSCRIBES ? c->request != NO_REQUEST : !found || !is_first)
			return 0; // a subscription doesn't end an earlier command, which may still run
		c->session = found >> 8;
		c->is_one_way = 0;
	}
	found = find_signature(start.words[0], start.words[1], start.words[2], c->session, OPENS);
	if ((__u8)found == SUBSCRIBES) {
		c->subscription = SUBSCRIBING;
	} else if (!found && c->subscription != NO_SUBSCRIPTION) {
		c->subscription = NO_SUBSCRIPTION;
		c->session = NO_SESSION;
		c->request = NO_REQUEST;
	}
	return found;
}

static __always_inline int resembles_answered(const struct conn *c)
{
	return c->prompt_answers && (__u32)(c->message_size + SIZE_TOLERANCE - c->heartbeat_size) <= 2 * SIZE_TOLERANCE;
}

// A message of another size begins the count again, unless the heartbeat is already known.
static __always_inline void note_prompt_answer(struct conn *c)
{
	if (c->prompt_answers < MIN_PROMPT_ANSWERS)
		c->prompt_answers = resembles_answered(c) ? c->prompt_answers + 1 : 1;
	else if (!resembles_answered(c))
		return;
	c->heartbeat_size = c->message_size;
}

// drop_unanswered forgets a message that turns out to expect no answer. For a LIKELY_REQUEST, the sign is that the
// server has meanwhile answered other sessions at once.
static __always_inline void drop_unanswered(const struct packet *p, struct conn *c)
{
	if (c->request == MESSAGE ? time_since(p, c->asked_at) < PROMPT_TIME :
				    c->request != LIKELY_REQUEST || p->server->prompt_at <= c->asked_at + LATE_TIME)
		return;
	if (resembles_answered(c))
		c->prompt_answers = NO_HEARTBEAT;
	c->request = NO_REQUEST;
}

// on_session_message keeps the oldest open request, because a client that sends by its own clock goes on while it waits.
static __noinline void on_session_message(const struct packet *p, struct conn *c, int demands_answer)
{
	int may_continue_message = c->received_at > c->sent_at && time_since(p, c->received_at) < BURST_TIME;
	int may_be_reply = time_since(p, c->sent_at) < BURST_TIME;

	c->received_at = p->now;
	drop_unanswered(p, c);
	if (may_continue_message || c->request != NO_REQUEST)
		return;
	c->asked_at = p->now;
	if (demands_answer) {
		c->request = REQUEST;
	} else if (!may_be_reply && c->prompt_answers != NO_HEARTBEAT) {
		c->message_size = p->size < 0xffff ? p->size : 0xffff;
		c->request = c->prompt_answers == MIN_PROMPT_ANSWERS && resembles_answered(c) ? LIKELY_REQUEST : MESSAGE;
	}
}

static __always_inline void count_session_answer(const struct packet *p, __u64 wait)
{
	count_answer(p, wait, SUCCESS);
	if (p->is_probe)
		return;
	__sync_fetch_and_add(&p->server->session_answers, 1);
	if (wait >= LATE_TIME)
		__sync_fetch_and_add(&p->server->late_session_answers, 1);
	else if (wait < PROMPT_TIME)
		p->server->prompt_at = p->now;
}

static __noinline void on_session_data(const struct packet *p, struct conn *c)
{
	__u64 wait = time_since(p, c->asked_at);

	if (c->received_at > c->sent_at)
		note_work(p, p->now);
	drop_unanswered(p, c);
	if (c->request == REQUEST || c->request == LIKELY_REQUEST)
		count_session_answer(p, wait);
	if ((c->request == MESSAGE || c->request == LIKELY_REQUEST) && wait < PROMPT_TIME)
		note_prompt_answer(c);
	if (c->subscription == SUBSCRIBING)
		c->subscription = SUBSCRIBED;
	c->request = NO_REQUEST;
	c->sent_at = p->now;
}

static __always_inline void follow_client(const struct packet *p, struct conn *c, int is_first)
{
	int demands_answer = !c->is_http1 && !c->is_tls && follow_session(p, c, is_first);

	if (c->session == NO_SESSION)
		on_client_data(p, c);
	else
		on_session_message(p, c, demands_answer);
}

static __always_inline void follow_server(struct packet *p, struct conn *c)
{
	if (c->session == NO_SESSION)
		on_server_data(p, c);
	else
		on_session_data(p, c);
}
