// The maps of the program. The Go files of the package have the same layouts.

#pragma once

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

#define MICROSECOND 1000ULL
#define MILLISECOND (1000 * MICROSECOND)
#define SECOND (1000 * MILLISECOND)

// Bucket i has the waits of up to 2^i milliseconds. The last one has all longer waits.
#define WAIT_BUCKETS 18
// Clients share 2^GROUP_BITS groups, so the counts have no addresses, and memory doesn't grow with their number.
#define GROUP_BITS 6
#define GROUPS (1 << GROUP_BITS)
#define CACHE_LINE_SIZE 64

// An IPv4 address has the form ::ffff:a.b.c.d.
struct address {
	__u32 words[4];
};

struct tally {
	__u32 ended, failed, wait_millis, rejected;
};

struct counts {
	__u64 answered, abandoned, dropped, errors, shed;
	__u64 answer_wait_micros, abandon_wait_micros;
	__u64 answer_waits[WAIT_BUCKETS];
	__u64 rejected, rate_limited;
	struct tally by_address[GROUPS], by_conn[GROUPS];
};

struct server_key {
	struct address address;
	__u32 port;
};

// A server is one port of one address of a pod.
struct server {
	// id differs from that of any earlier pod with this address.
	__u32 id;
	// If errors_fail is set, the tallies count errors as failed, and a gRPC call without a message is an error.
	__u16 errors_fail;
	// speaks_grpc is set once any connection has_trailers.
	__u16 speaks_grpc;
	// Each packet reads the key and the fields above, on any processor. This keeps the writes out of their cache line.
	__u8 padding[CACHE_LINE_SIZE];
	// answered_at dates the last answer that shows work, also one that came too late for its client.
	__u64 answered_at;
	// prompt_at is when a session last got an answer at once. The answers to sessions are in counts too.
	__u64 prompt_at, session_answers, late_session_answers;
	struct counts counts;
};

struct conn_key {
	__u32 server_id;
	__u32 client_port;
	struct address client;
};

enum side { CLIENT, SERVER };

enum protocol {
	TAKES_TURNS,
	HTTP2,
	// ABANDONED means that the client has left at asked_at, without its answer.
	ABANDONED,
	// IGNORED means that the server has closed the connection, or that the severer has taken it.
	IGNORED,
};

enum request {
	// NO_REQUEST means that the server has sent last.
	NO_REQUEST,
	REQUEST,
	// A TLS_HELLO can fail, but its answer isn't counted.
	TLS_HELLO,
	// A SHORT_REQUEST may be a goodbye, after which the server rightly closes the connection.
	SHORT_REQUEST,
	// A SHORT_REPLY follows the server's data at once. It may be a pong or an acknowledgement, which gets no answer.
	SHORT_REPLY,
	// HELD_ANSWER means that the server has sent either the answer or a TLS session ticket.
	HELD_ANSWER,
	// Only sessions have these two. A MESSAGE may expect no answer. A LIKELY_REQUEST resembles those that have got one.
	MESSAGE,
	LIKELY_REQUEST,
};

// These are values of session.Kind. UPGRADED becomes WEBSOCKET at the client's first short frame.
enum session { NO_SESSION, WEBSOCKET, UPGRADED = 255 };

// Until the server has answered a subscription, other commands may follow it in the same packet.
enum subscription { NO_SUBSCRIPTION, SUBSCRIBING, SUBSCRIBED };

struct frame {
	__u8 length[3], type, flags, stream[4];
};

// framing is the position of one side in HTTP/2. Offsets count that side's bytes, and are true only while is_exact.
struct framing {
	// boundary is the last offset at which any frame could follow. offset and next_frame are where the next one begins.
	__u64 boundary, offset;
	__u32 next_frame;
	// header has header_size bytes of the next frame's header, if that takes several packets.
	struct frame header;
	__u8 header_size, is_exact;
	// settings has the kinds of settings in the side's first frame: see note_settings.
	__u8 settings;
};

// The fields that each packet needs come first, so that few cache lines move between processors.
struct conn {
	// asked_at dates the request. sent_at is when the server last sent data, or accepted the handshake.
	__u64 asked_at, sent_at;
	// received_at is when the client last sent data. An answer's wait begins there, so it leaves out an upload.
	__u64 received_at;
	// These are sequence numbers, by side.
	__u32 first_byte[2], next_byte[2];
	// is_probe was true or false in the second checked_in.
	__u16 checked_in;
	// ticket_size is the size of the server's last packet, if that may have been the first of two session tickets.
	__u16 ticket_size;
	__u8 protocol, request;
	// is_new is set from the handshake until the server sends data.
	__u8 is_new;
	// is_one_way is set for good once the client has gone on sending without an answer.
	__u8 is_one_way;
	__u8 awaits_tickets, is_probe;
	// has_preface is set if the client has begun with the preface of HTTP/2. is_draining is set after a GOAWAY to it.
	__u8 has_preface, is_draining;
	// is_tls is set if the client has begun with the handshake of TLS.
	__u8 is_tls;
	// has_handshake is set if the program has seen the connection from its start.
	__u8 has_handshake;
	// has_trailers is set once the server has ended an answer with HEADERS, as gRPC does.
	__u8 has_trailers;
	// has_message is set from the client's DATA on a stream that stays open, until the server's next DATA.
	__u8 has_message;
	// is_http1 is set after a final answer of HTTP/1.x. A body can imitate that answer, so is_http1 proves nothing.
	__u8 is_http1;
	// session is a session.Kind, and subscription an enum subscription.
	__u8 session, subscription;
	// prompt_answers counts the messages of about heartbeat_size that were answered at once. message_size is that of the
	// last MESSAGE or LIKELY_REQUEST.
	__u8 prompt_answers;
	__u16 heartbeat_size, message_size;
	// copy_id is the server's value in the map copied at the handshake, or 0.
	__u32 copy_id;
	// lost_at is when the program last missed HTTP/2 frames of the server.
	__u64 lost_at;
	// The client has opened last_stream last. Neither side has ended open_streams of its streams.
	__u32 last_stream, open_streams;
	struct framing framing[2];
};

// first_byte tells a connection from an earlier one with the same ports.
struct stream_key {
	struct conn_key conn;
	__u32 first_byte, id;
};

enum body { NO_BODY, PLAIN_BODY, GRPC_BODY };

struct stream {
	// asked_at is 0 unless the request waits. offset is where its HEADERS begin.
	__u64 asked_at, offset;
	// called_at is like asked_at, but stays set until the answer is counted.
	__u64 called_at;
	// replied_at dates the server's HEADERS in a gRPC call, or its first message once has_reply is set.
	__u64 replied_at;
	// body is that of the request.
	__u8 body, has_reply;
};

struct prefix {
	__u32 bits;
	struct address address;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 4096);
	__type(key, struct server_key);
	__type(value, struct server);
} servers SEC(".maps");

// A full map forgets the connection or stream that was quiet for longest. Its request then isn't counted at all.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 32768);
	__type(key, struct conn_key);
	__type(value, struct conn);
} conns SEC(".maps");

// streams has the open streams of HTTP/2.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct stream_key);
	__type(value, struct stream);
} streams SEC(".maps");

// copied has the servers whose HTTP/1.x the severer follows for a handover. A server that is added again gets a new value.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 4096);
	__type(key, struct server_key);
	__type(value, __u32);
} copied SEC(".maps");

// probers has the addresses of agents and of the kubelet.
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 32768);
	__type(key, struct prefix);
	__type(value, __u8);
} probers SEC(".maps");

// Tests move the clock with this.
volatile __u64 clock_offset;

// A packet is a TCP segment of a watched server.
struct packet {
	struct __sk_buff *skb;
	struct server_key server_key;
	struct server *server;
	struct conn_key key;
	__u64 now;
	enum side from;
	__u32 seq, ack, data_offset, size;
	__u8 is_syn, is_end, is_reset;
	// The program follows the connection of a probe, but counts nothing on it. A client of a NodePort can have the
	// kubelet's address, and the severer must still be able to drain its connection.
	__u8 is_probe;
	// head is the start of the data. It is all zeros if the data is shorter.
	__u8 head[12];
};

// read_data returns 0 if the packet has that much data.
static __always_inline long read_data(const struct packet *p, __u32 at, void *to, __u32 size)
{
	return at > p->size || at + size > p->size ? -1 : bpf_skb_load_bytes(p->skb, p->data_offset + at, to, size);
}
