# The actor sets of `ringfleet demo --app txmon`. Each is named like its actor type: that is what actors address each other by.
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: txmon.v2.account
spec:
  type: txmon.v2.account
  keys: hashed
  shards: 64
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: txmon.v2.case
spec:
  type: txmon.v2.case
  keys: hashed
  shards: 32
  durability: volatile
  restart: stop
  tenant: default
