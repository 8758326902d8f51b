// The socket filter count_outcomes counts how each request to a watched pod ends. It passes no packet on to its socket.
// copy_http1 passes on those that a handover needs. `make bpf` compiles both. They must load on Linux 5.10.
//
// What each request needs is inline, because the kernel's defences against speculation make each return expensive.
// `make measure NAME=request-cost` shows the time.

#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>

#include "state.h"

#include <bpf/bpf_endian.h>

#include "frames.h"
#include "sessions.h"

#define FRAGMENT_BITS 0x3fff
// Linux puts a hop-by-hop header of this size into the largest IPv6 packets of BIG TCP (RFC 2675).
#define JUMBO_HEADER_SIZE 8
#define MAX_COPY_SIZE (1 << 16)

// The headers share their memory, because all frames of the program's stack have only 512 bytes together.
union headers {
	struct ipv6hdr ipv6;
	struct {
		struct iphdr ipv4;
		struct tcphdr tcp;
	};
};

static __always_inline struct address address_of(const struct in6_addr *a)
{
	const __u32 *words = a->in6_u.u6_addr32;

	return (struct address){ { words[0], words[1], words[2], words[3] } };
}

static __always_inline void set_addresses(struct packet *p, struct address source, struct address destination)
{
	if (p->from == CLIENT) {
		p->key.client = source;
		p->server_key.address = destination;
	} else {
		p->key.client = destination;
		p->server_key.address = source;
	}
}

// read_headers returns 0 for TCP, and leaves its header in h. For IPv4 without options, it reads both headers at once,
// which is quicker. It sets p->data_offset to the size of the IP header. p->size includes that header, and is 0 in the
// largest packets of BIG TCP.
static __always_inline int read_headers(struct __sk_buff *skb, struct packet *p, union headers *h)
{
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		if (bpf_skb_load_bytes(skb, 0, h, sizeof(*h)) || h->ipv4.protocol != IPPROTO_TCP || h->ipv4.frag_off & bpf_htons(FRAGMENT_BITS))
			return -1;
		set_addresses(p, (struct address){ { 0, 0, bpf_htonl(0xffff), h->ipv4.saddr } },
			      (struct address){ { 0, 0, bpf_htonl(0xffff), h->ipv4.daddr } });
		p->data_offset = h->ipv4.ihl * 4;
		p->size = bpf_ntohs(h->ipv4.tot_len);
		if (p->data_offset == sizeof(h->ipv4))
			return 0;
	} else if (skb->protocol == bpf_htons(ETH_P_IPV6)) {
		struct ipv6hdr *ip = &h->ipv6;

		if (bpf_skb_load_bytes(skb, 0, ip, sizeof(*ip)))
			return -1;
		p->data_offset = sizeof(*ip);
		if (ip->nexthdr == IPPROTO_HOPOPTS && !ip->payload_len && !bpf_skb_load_bytes(skb, sizeof(*ip), &ip->nexthdr, 1))
			p->data_offset += JUMBO_HEADER_SIZE;
		if (ip->nexthdr != IPPROTO_TCP)
			return -1;
		set_addresses(p, address_of(&ip->saddr), address_of(&ip->daddr));
		p->size = ip->payload_len ? sizeof(*ip) + bpf_ntohs(ip->payload_len) : 0;
	} else {
		return -1;
	}
	return bpf_skb_load_bytes(skb, p->data_offset, &h->tcp, sizeof(h->tcp));
}

// read_packet returns 0 for a TCP segment, unless it only acknowledges.
static __always_inline int read_packet(struct __sk_buff *skb, struct packet *p)
{
	union headers h;
	__u32 length;

	p->from = skb->pkt_type == PACKET_HOST ? CLIENT : SERVER;
	if (read_headers(skb, p, &h))
		return -1;
	length = p->size ? p->size : skb->len;
	p->data_offset += h.tcp.doff * 4;
	p->size = length - p->data_offset;
	p->is_syn = h.tcp.syn;
	p->is_reset = h.tcp.rst;
	p->is_end = h.tcp.fin | h.tcp.rst;
	if (length < p->data_offset || (!p->size && !p->is_syn && !p->is_end))
		return -1;
	p->server_key.port = bpf_ntohs(p->from == CLIENT ? h.tcp.dest : h.tcp.source);
	p->key.client_port = bpf_ntohs(p->from == CLIENT ? h.tcp.source : h.tcp.dest);
	p->seq = bpf_ntohl(h.tcp.seq);
	p->ack = bpf_ntohl(h.tcp.ack_seq);
	return 0;
}

// find_server returns 0 if the packet's server is watched.
static __always_inline int find_server(struct packet *p)
{
	p->server = bpf_map_lookup_elem(&servers, &p->server_key);
	if (!p->server)
		return -1;
	p->key.server_id = p->server->id;
	return 0;
}

// This counts in steps of 1.07 s, and spares a division. It wraps around.
static __always_inline __u16 second_of(const struct packet *p)
{
	return p->now >> 30;
}

// start_conn begins to follow a connection at the server's SYN. Otherwise it begins at the client's next data.
static __noinline void start_conn(const struct packet *p)
{
	struct conn c = { .sent_at = p->now, .has_handshake = p->is_syn, .is_new = p->is_syn, .checked_in = second_of(p) - 1 };
	__u32 *copy_id = bpf_map_lookup_elem(&copied, &p->server_key);

	if (p->is_syn && copy_id)
		c.copy_id = *copy_id;
	c.first_byte[CLIENT] = p->is_syn ? p->ack : p->seq;
	c.first_byte[SERVER] = p->is_syn ? p->seq + 1 : p->ack;
	for (int side = CLIENT; side <= SERVER; side++)
		c.next_byte[side] = c.framing[side].next_frame = c.first_byte[side];
	bpf_map_update_elem(&conns, &p->key, &c, BPF_ANY);
}

// An agent can connect before the severer knows its address, so is_probe looks again each second.
static __always_inline int is_probe(const struct packet *p, struct conn *c)
{
	if (c->checked_in != second_of(p)) {
		struct prefix client = { .bits = 128, .address = p->key.client };

		c->is_probe = bpf_map_lookup_elem(&probers, &client) != NULL;
		c->checked_in = second_of(p);
	}
	return c->is_probe;
}

// read_packet_again keeps the headers out of the deepest stack, which is that of count_later_round.
static __noinline int read_packet_again(struct packet *p)
{
	return read_packet(p->skb, p) || find_server(p);
}

// count_later_round is count_round for a packet with many frames. It isn't static, so the verifier checks it only once.
// Linux 5.10 passes such a function no pointer but skb, so it looks the connection up again.
__noinline int count_later_round(struct __sk_buff *skb, __u64 now)
{
	struct packet p = { .skb = skb, .now = now };
	struct conn *c;

	if (read_packet_again(&p))
		return 0;
	c = bpf_map_lookup_elem(&conns, &p.key);
	if (!c)
		return 0;
	p.is_probe = c->is_probe;
	return count_round(&p, c, p.from == SERVER ? &c->framing[SERVER] : &c->framing[CLIENT]);
}

static __always_inline void on_data(struct packet *p, struct conn *c)
{
	__u32 *next_byte = p->from == SERVER ? &c->next_byte[SERVER] : &c->next_byte[CLIENT];
	int is_first = c->has_handshake && p->seq == (p->from == SERVER ? c->first_byte[SERVER] : c->first_byte[CLIENT]);

	if ((__s32)(p->seq + p->size - *next_byte) <= 0)
		return; // a retransmission
	if (c->protocol != HTTP2 || is_first)
		read_data(p, 0, p->head, sizeof(p->head));
	if (is_first && c->protocol != ABANDONED)
		begin_side(p, c);
	*next_byte = p->seq + p->size;
	if (c->protocol == ABANDONED) {
		if (p->from == SERVER)
			on_late_data(p, c);
		return;
	}
	if (c->protocol == TAKES_TURNS && p->from == CLIENT)
		detect_http2(p, c);
	if (c->protocol == HTTP2)
		follow_frames(p, c);
	else if (p->from == CLIENT)
		follow_client(p, c, is_first);
	else
		follow_server(p, c);
	if (p->from == SERVER)
		c->is_new = 0;
}

static __always_inline void follow_conn(struct packet *p, struct conn *c)
{
	if (p->size)
		on_data(p, c);
	if (!p->is_end || c->protocol == ABANDONED)
		return;
	if (p->from == CLIENT)
		on_client_end(p, c);
	else
		on_server_end(p, c);
}

SEC("socket")
int count_outcomes(struct __sk_buff *skb)
{
	struct packet p = { .skb = skb };
	struct conn *c;
	int was_abandoned;

	if (read_packet(skb, &p) || find_server(&p))
		return 0;
	p.now = bpf_ktime_get_ns() + clock_offset;
	if (p.is_syn) {
		if (p.from == SERVER)
			start_conn(&p);
		return 0;
	}
	c = bpf_map_lookup_elem(&conns, &p.key);
	if (!c && p.from == CLIENT && !p.is_end) {
		start_conn(&p);
		c = bpf_map_lookup_elem(&conns, &p.key);
	}
	if (!c)
		return 0;
	was_abandoned = c->protocol == ABANDONED;
	if (c->protocol != IGNORED) {
		p.is_probe = is_probe(&p, c);
		follow_conn(&p, c);
	}
	if (p.from == SERVER ? was_abandoned : p.is_reset || (p.is_end && c->protocol != ABANDONED))
		bpf_map_delete_elem(&conns, &p.key);
	else if (p.is_end && p.from == SERVER)
		c->protocol = IGNORED; // the client's data may still be on its way, and must not start it again
	return 0;
}

struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__array(values, int(struct __sk_buff *));
} jump_table SEC(".maps") = { .values = { count_outcomes } };

// A socket gets jump_to_count, because its own filter must fit into net.core.optmem_max. That is 20 KiB on older kernels.
// It must call no function of ours: older kernels for arm64 allow no tail call then.
SEC("socket")
int jump_to_count(struct __sk_buff *skb)
{
	bpf_tail_call(skb, &jump_table, 0);
	return 0;
}

SEC("socket")
int copy_http1(struct __sk_buff *skb)
{
	struct packet p = { .skb = skb };
	struct conn *c;

	if (read_packet(skb, &p) || !bpf_map_lookup_elem(&copied, &p.server_key))
		return 0;
	if (p.is_syn || p.is_end || find_server(&p))
		return MAX_COPY_SIZE;
	c = bpf_map_lookup_elem(&conns, &p.key);
	// Copies of the severer's own answers would crowd out those of the requests that still wait.
	if (c && c->protocol == IGNORED && p.from == SERVER)
		return 0;
	if (!c || (!c->has_preface && !c->is_tls))
		return MAX_COPY_SIZE;
	// The client's first data tells the reader to forget the connection.
	return p.from == CLIENT && p.seq == c->first_byte[CLIENT] ? MAX_COPY_SIZE : 0;
}
