# Three Mosquittos with bridges to the first, under mosquitto_pub and mosquitto_sub. Publishers with QoS 0 never get an answer.

serve() {
	printf '%s\n' 'listener 1883' 'allow_anonymous true' 'user root' 'persistence true' "persistence_location $data/" >/tmp/mosquitto.conf
	is_first || printf '%s\n' 'connection first' "address $(pod 0):1883" 'topic # both 2' 'restart_timeout 2' >>/tmp/mosquitto.conf
	exec mosquitto -c /tmp/mosquitto.conf
}

load() {
	local qos
	# A client that has lost its broker can ignore SIGTERM.
	for qos in 0 1 2; do
		timeout -s KILL $((round + 30)) mosquitto_sub -h mosquitto -t "soak/$qos" -q $qos -C $((round * 5)) -W $((round + 20)) >/dev/null &
		timeout -s KILL $((round + 30)) mosquitto_pub -h mosquitto -t "soak/$qos" -q $qos -m hello --repeat $((round * 5 + 10)) --repeat-delay 0.2 &
	done
	wait_for_all
}

back_up() { kill -USR1 1; }
