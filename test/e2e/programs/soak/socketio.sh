# Three socket.io servers, under its own client. Long polling needs one server, so those clients use the first pod.

serve() { exec node "$here/../socketio_peer.js" serve; }

load() {
	node "$here/../socketio_peer.js" websocket http://socketio:8080 $round &
	node "$here/../socketio_peer.js" polling "http://$(pod 0):8080" $round &
	wait_for_all
}
