// These functions count the end of a request.

#pragma once

#include "state.h"

// A client that leaves sooner has cancelled its request, and hasn't timed out.
#define MIN_TIMEOUT (500 * MILLISECOND)
// After MAX_WAIT, the client has probably expected no answer.
#define MAX_WAIT (300 * SECOND)

enum answer { NO_ANSWER, SUCCESS, ERROR, SHED };

// Fibonacci hashing gives neighbouring addresses and ports different groups.
static __always_inline __u32 group_of(__u32 value)
{
	return value * 2654435769U >> (32 - GROUP_BITS);
}

static __always_inline __u32 fold_address(const struct packet *p)
{
	const __u32 *words = p->key.client.words;

	return __builtin_bswap32(words[0] ^ words[1] ^ words[2] ^ words[3]);
}

static __always_inline struct tally *tally_of_address(const struct packet *p)
{
	return &p->server->counts.by_address[group_of(fold_address(p))];
}

static __always_inline struct tally *tally_of_conn(const struct packet *p)
{
	return &p->server->counts.by_conn[group_of(fold_address(p) + p->key.client_port)];
}

static __always_inline void tally_request(const struct packet *p, __u32 wait_millis, int has_failed)
{
	struct tally *by_address = tally_of_address(p), *by_conn = tally_of_conn(p);

	__sync_fetch_and_add(&by_address->ended, 1);
	__sync_fetch_and_add(&by_conn->ended, 1);
	if (wait_millis) {
		__sync_fetch_and_add(&by_address->wait_millis, wait_millis);
		__sync_fetch_and_add(&by_conn->wait_millis, wait_millis);
	}
	if (has_failed) {
		__sync_fetch_and_add(&by_address->failed, 1);
		__sync_fetch_and_add(&by_conn->failed, 1);
	}
}

static __always_inline void note_work(const struct packet *p, __u64 at)
{
	if (!p->is_probe && at > p->server->answered_at)
		p->server->answered_at = at;
}

// bit_length is a binary search without branches, because older verifiers follow each branch for each frame.
static __always_inline __u64 bit_length(__u64 n)
{
	__u64 length = 0;

	for (__u64 bits = 16; bits; bits /= 2) {
		__s64 rest = -(n >> bits);

		barrier_var(rest); // otherwise the compiler makes a branch of it
		rest = rest >> 63 & bits;
		n >>= rest;
		length += rest;
	}
	return length + n;
}

static __always_inline void count_answer(const struct packet *p, __u64 wait, enum answer answer)
{
	struct counts *counts = &p->server->counts;
	__u64 millis = wait / MILLISECOND, bucket;

	if (p->is_probe)
		return;
	bucket = millis ? bit_length(millis) : 0;
	__sync_fetch_and_add(&counts->answer_waits[bucket < WAIT_BUCKETS ? bucket : WAIT_BUCKETS - 1], 1);
	__sync_fetch_and_add(&counts->answer_wait_micros, wait / MICROSECOND);
	__sync_fetch_and_add(answer == SUCCESS ? &counts->answered : answer == ERROR ? &counts->errors : &counts->shed, 1);
	tally_request(p, millis, answer != SUCCESS && p->server->errors_fail);
}

// A 4xx also counts as answered. Only the peers' counts can show whether the pod or the request is at fault.
static __noinline void count_rejection(const struct packet *p, int is_rate_limit)
{
	struct counts *counts = &p->server->counts;

	if (p->is_probe)
		return;
	__sync_fetch_and_add(&counts->rejected, 1);
	if (is_rate_limit)
		__sync_fetch_and_add(&counts->rate_limited, 1);
	__sync_fetch_and_add(&tally_of_address(p)->rejected, 1);
	__sync_fetch_and_add(&tally_of_conn(p)->rejected, 1);
}

static __noinline void count_abandoned(const struct packet *p, __u64 wait)
{
	if (p->is_probe || wait < MIN_TIMEOUT || wait > MAX_WAIT)
		return;
	__sync_fetch_and_add(&p->server->counts.abandoned, 1);
	__sync_fetch_and_add(&p->server->counts.abandon_wait_micros, wait / MICROSECOND);
	tally_request(p, wait / MILLISECOND, 1);
}

// A late error may only be the deadline of a call that hangs. As an answer, it would make such waits look normal.
static __noinline void count_late_error(const struct packet *p, __u64 wait)
{
	if (p->is_probe || wait > MAX_WAIT)
		return;
	__sync_fetch_and_add(&p->server->counts.errors, 1);
	tally_request(p, 0, 1);
}

static __noinline void count_dropped(const struct packet *p)
{
	if (p->is_probe)
		return;
	__sync_fetch_and_add(&p->server->counts.dropped, 1);
	tally_request(p, 0, 1);
}

// Another processor may have dated the request after this one has read the clock.
static __always_inline __u64 time_since(const struct packet *p, __u64 at)
{
	__s64 time = p->now - at, sign = time >> 63;

	barrier_var(sign); // without a branch, as in bit_length
	return time & ~sign;
}
