# Read replicas of MariaDB or MySQL. Don't select the primary: clients have nowhere else to write.
#
# The probe logs in as the user rollcall, without a password. Create this user without any rights
# on the primary, for the addresses of the agents' pods only:
#
#   CREATE USER rollcall@'10.0.0.0/255.0.0.0';
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: mysql-replicas
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: mysql
        role: replica
    port: mysql
    probe:
      tcp: {preset: mysql}
    failover:
      mode: Automatic
      clientsPerSecond: 20
      sever:
        mode: Paced
