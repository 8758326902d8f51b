# Three RabbitMQ nodes with a quorum queue, under publishers and consumers of pika.

export PATH=/usr/lib/rabbitmq/bin:$PATH HOME=$data LANG=C.UTF-8 RABBITMQ_USE_LONGNAME=true RABBITMQ_NODENAME=rabbit@$(pod "${HOSTNAME##*-}") \
	RABBITMQ_CONFIG_FILE=$data/rabbitmq.conf RABBITMQ_ENABLED_PLUGINS_FILE=$data/plugins RABBITMQ_MNESIA_BASE=$data/mnesia \
	RABBITMQ_LOG_BASE=$data/log RABBITMQ_LOGS=- RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none'

serve() {
	(umask 077 && echo soak >"$HOME/.erlang.cookie")
	cat >"$RABBITMQ_CONFIG_FILE" <<-END
		loopback_users = none
		cluster_formation.peer_discovery_backend = classic_config
		cluster_formation.classic_config.nodes.1 = rabbit@$(pod 0)
		cluster_formation.classic_config.nodes.2 = rabbit@$(pod 1)
		cluster_formation.classic_config.nodes.3 = rabbit@$(pod 2)
	END
	# The other pods try the old address for up to 17 s: 10 s in the caches of DNS, and 7 s for a connection. If this node
	# joins meanwhile, Erlang's global name server can hang for good.
	sleep 20
	exec rabbitmq-server
}

load() { timeout $((3 * round)) /usr/bin/python3 "$here/../amqp_load.py" rabbitmq $round; }

# raise_memory_alarm makes all nodes stop reading from their publishers, for longer than Rollcall's deadlines.
raise_memory_alarm() {
	rabbitmqctl set_vm_memory_high_watermark 0
	sleep 80
	rabbitmqctl set_vm_memory_high_watermark 0.4
}

elect() {
	rabbitmq-upgrade drain
	sleep 10
	rabbitmq-upgrade revive
}

back_up() { rabbitmqctl export_definitions /tmp/backup.json; }
