# Keeps a pod online, and prints the clients that are online, at first and after each change.
# It needs paho-mqtt 1.6 or 2. docs/mqtt-clients.md shows the permissions and the volumes of its pod.
import json, os, sys
import paho.mqtt.client as mqtt

online, listed = set(), set()

def log_in(client, *_):
    client.username_pw_set("im/workers", open("/var/run/rollcall/token").read().strip())

def connected(client, userdata, flags, reason, properties):
    if reason.value >= 128:
        print("refused:", reason, flush=True)
        return
    listed.clear()
    client.subscribe("$rollcall/presence/im/workers/+", qos=1)  # watch the others

def subscribed(client, userdata, mid, reasons, properties):
    if reasons[0].value >= 128:
        sys.exit(f"can't watch: {reasons[0]}")

def told(client, userdata, message):
    global online, listed
    name, state = message.topic.rsplit("/", 1)[1], json.loads(message.payload)["state"]
    if state == "current":  # the list is complete, and all others are offline
        online, listed = listed, set()
    elif message.retain:  # a part of the list
        return listed.add(name)
    elif state == "online":
        online.add(name)
    else:
        online.discard(name)
    print("online:", *sorted(online), flush=True)

api = {"callback_api_version": mqtt.CallbackAPIVersion.VERSION2} if hasattr(mqtt, "CallbackAPIVersion") else {}
client = mqtt.Client(client_id=os.environ["HOSTNAME"], protocol=mqtt.MQTTv5, **api)
client.on_disconnect = log_in  # with a new token, before it reconnects
client.tls_set("/var/run/rollcall/ca.crt")
client.on_connect, client.on_subscribe, client.on_message = connected, subscribed, told
client.on_connect_fail = lambda *_: print("can't connect:", sys.exc_info()[1], flush=True)
while True:
    log_in(client)
    client.connect_async("rollcall.rollcall-system", 8883, keepalive=10)
    try:
        client.loop_forever(retry_first_connection=True)
    except OSError as error:  # paho 1.6 raises this if it writes to a broken TLS connection
        print("connection lost:", error, flush=True)
