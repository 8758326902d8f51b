// These functions follow a protocol in which client and server take turns. They read no request. Of an answer, they
// read the status of HTTP/1.x. Of TLS, they read the headers of records, to tell its own messages from those inside.

#pragma once

#include "status.h"

// A request arrives within BURST_TIME, and so does a reply to the server, even from another continent.
#define BURST_TIME (250 * MILLISECOND)
// SHORT_SIZE is enough for a TLS record with an HTTP/2 ping.
#define SHORT_SIZE 48
// CONTROL_SIZE is enough for a TLS record with an HTTP/2 window update and ping. gRPC sends these while all handlers hang.
#define CONTROL_SIZE 64
#define MAX_TICKET_SIZE 4096

// RFC 8446, section 5.1
enum record_type { NOT_TLS, CHANGE_CIPHER_SPEC = 20, ALERT, HANDSHAKE, APPLICATION_DATA };
#define RECORD_HEADER_SIZE 5
#define CHANGE_CIPHER_SPEC_SIZE (RECORD_HEADER_SIZE + 1)
// TLS 1.3 sends an alert as application data: two bytes, the real type, and a tag of 16 bytes.
#define HIDDEN_ALERT_SIZE (RECORD_HEADER_SIZE + 19)

static __always_inline __u32 record_size(const __u8 *header)
{
	return RECORD_HEADER_SIZE + (header[3] << 8 | header[4]);
}

static __always_inline enum record_type first_record(const struct packet *p)
{
	if (p->head[0] < CHANGE_CIPHER_SPEC || p->head[0] > APPLICATION_DATA || p->head[1] != 3 || p->head[2] > 3)
		return NOT_TLS;
	if (p->head[0] == APPLICATION_DATA && p->size == HIDDEN_ALERT_SIZE)
		return ALERT;
	return p->head[0];
}

// release_answer counts a held answer, because no second ticket has followed it.
static __always_inline void release_answer(const struct packet *p, struct conn *c)
{
	if (c->request != HELD_ANSWER)
		return;
	count_answer(p, c->sent_at > c->received_at ? c->sent_at - c->received_at : 0, SUCCESS);
	note_work(p, c->sent_at);
	c->request = NO_REQUEST;
	c->ticket_size = 0;
}

// After the handshake of TLS 1.3, OpenSSL sends two session tickets. They are encrypted, and often arrive after the
// first request. Only their equal size tells them from its answer.
static __always_inline int may_be_ticket(const struct packet *p, struct conn *c)
{
	__u32 size = record_size(p->head);
	__u8 second[RECORD_HEADER_SIZE];

	if (c->ticket_size == p->size) {
		c->ticket_size = 0;
		if (c->request == HELD_ANSWER)
			c->request = REQUEST;
		return 1;
	}
	if (!c->awaits_tickets || size > MAX_TICKET_SIZE)
		return 0;
	if (size != p->size)
		return 2 * size == p->size && !read_data(p, size, second, sizeof(second)) && record_size(second) == size;
	c->ticket_size = size;
	if (c->request != NO_REQUEST)
		c->request = HELD_ANSWER;
	return 1;
}

static __always_inline void on_server_data(struct packet *p, struct conn *c)
{
	enum record_type record = first_record(p);
	__u32 status = status_of(p);

	if (record == ALERT)
		return;
	if (is_interim(status)) {
		if (status == 100)
			c->asked_at = p->now; // the body that follows is no second request
		if (skip_interim(p))
			return;
		status = status_of(p);
	}
	if (record != APPLICATION_DATA || !may_be_ticket(p, c)) {
		__u64 wait = time_since(p, c->asked_at);

		release_answer(p, c);
		if (c->request == REQUEST || c->request == SHORT_REQUEST || (c->request == SHORT_REPLY && wait < SECOND)) {
			count_status(p, time_since(p, c->received_at), status);
			if (record == NOT_TLS || p->size > CONTROL_SIZE)
				note_work(p, p->now);
		}
		c->request = NO_REQUEST;
		c->ticket_size = 0;
	}
	if (status)
		c->is_http1 = status >= 200;
	if (status == 101) {
		c->session = UPGRADED;
		c->is_one_way = 0;
	}
	c->awaits_tickets = 0;
	c->sent_at = p->now;
}

static __always_inline enum request request_of(const struct packet *p, const struct conn *c, enum record_type record)
{
	if (record == HANDSHAKE)
		return TLS_HELLO;
	if (p->size > SHORT_SIZE || c->is_new)
		return REQUEST;
	return time_since(p, c->sent_at) < BURST_TIME ? SHORT_REPLY : SHORT_REQUEST;
}

static __always_inline void on_client_end(const struct packet *p, struct conn *c)
{
	release_answer(p, c);
	if (!c->is_one_way && (c->request == REQUEST || c->request == TLS_HELLO || c->request == SHORT_REQUEST)) {
		count_abandoned(p, time_since(p, c->asked_at));
		c->protocol = ABANDONED;
		c->asked_at = p->now;
	}
	c->request = NO_REQUEST;
}

// A server that finishes an abandoned request is only slow. But an answer at once is the error of a cancelled handler.
static __always_inline void on_late_data(const struct packet *p, const struct conn *c)
{
	if (time_since(p, c->asked_at) > BURST_TIME && first_record(p) != ALERT)
		note_work(p, p->now);
}

static __always_inline void on_client_data(const struct packet *p, struct conn *c)
{
	enum record_type record = first_record(p);

	if (record == ALERT) { // the server may react to it before the client's FIN arrives
		on_client_end(p, c);
		return;
	}
	if (record == HANDSHAKE && c->is_new)
		c->is_tls = 1;
	if (record == CHANGE_CIPHER_SPEC) { // the client's Finished follows, and perhaps its first request
		const __u8 *finished = p->head + CHANGE_CIPHER_SPEC_SIZE;

		c->awaits_tickets = finished[0] == APPLICATION_DATA;
		if (p->size <= CHANGE_CIPHER_SPEC_SIZE + record_size(finished))
			return;
	}
	release_answer(p, c);
	c->received_at = p->now;
	if (c->request == NO_REQUEST) {
		c->request = request_of(p, c, record);
		c->asked_at = p->now;
	} else if (time_since(p, c->asked_at) > BURST_TIME) {
		if (c->request != SHORT_REPLY)
			c->is_one_way = 1;
		c->request = request_of(p, c, record);
		c->asked_at = p->now;
	} else if (c->request != TLS_HELLO && p->size > SHORT_SIZE) {
		c->request = REQUEST;
	}
}

static __always_inline void on_server_end(const struct packet *p, struct conn *c)
{
	// A server without file descriptors closes a new connection before its request arrives.
	int is_refusal = c->is_new && time_since(p, c->sent_at) < SECOND;
	int waits = (c->request == REQUEST || c->request == TLS_HELLO) && time_since(p, c->asked_at) <= MAX_WAIT;

	release_answer(p, c);
	if (!c->is_one_way && (is_refusal || waits))
		count_dropped(p);
}
