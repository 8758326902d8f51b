// These functions read the status of an HTTP/1.x answer. A packet's head is then like "HTTP/1.1 503".

#pragma once

#include "count.h"

// The verifier limits this. A longer interim response counts as the answer.
#define MAX_INTERIM_SIZE 2048
// EMPTY_LINE is "\r\n\r\n", which ends the headers.
#define EMPTY_LINE 0x0d0a0d0a

// status_of returns 0 unless the packet begins with a status line.
static __always_inline __u32 status_of(const struct packet *p)
{
	const __u8 *h = p->head;

	if (h[0] != 'H' || h[1] != 'T' || h[2] != 'T' || h[3] != 'P' || h[4] != '/' || h[8] != ' ')
		return 0;
	return 100 * (h[9] - '0') + 10 * (h[10] - '0') + h[11] - '0';
}

// After the status 101, another protocol begins. After any other 1xx, the client still waits for its answer.
static __always_inline int is_interim(__u32 status)
{
	return status < 200 && status >= 100 && status != 101;
}

// size_of_headers returns 0 if the packet doesn't have their end. It isn't static, so the verifier checks it only once.
__noinline int size_of_headers(struct __sk_buff *skb, __u32 offset)
{
	__u32 bytes;

	for (__u32 i = 0; i <= MAX_INTERIM_SIZE - sizeof(bytes) && !bpf_skb_load_bytes(skb, offset + i, &bytes, sizeof(bytes)); i++) {
		if (bytes == bpf_htonl(EMPTY_LINE))
			return i + sizeof(bytes);
	}
	return 0;
}

// skip_interim moves the packet's head to what follows an interim response. It returns 0 if there is more data.
static __always_inline int skip_interim(struct packet *p)
{
	return read_data(p, size_of_headers(p->skb, p->data_offset), p->head, sizeof(p->head));
}

static __always_inline void count_status(const struct packet *p, __u64 wait, __u32 status)
{
	enum answer answer = SUCCESS;

	if (status >= 400) {
		if (status < 500)
			count_rejection(p, status == 429);
		else if (status < 600)
			answer = status == 503 ? SHED : ERROR;
	}
	count_answer(p, wait, answer);
}
