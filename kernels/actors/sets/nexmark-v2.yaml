# The sets of NEXMark with event time at the source. They send to nexmark.category and nexmark.window, which nexmark.yaml has.
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.v2.lot
spec:
  type: nexmark.v2.lot
  keys: hashed
  shards: 32
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.v2.seller
spec:
  type: nexmark.v2.seller
  keys: hashed
  shards: 32
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.v2.tally
spec:
  type: nexmark.v2.tally
  keys: hashed
  shards: 1
  durability: volatile
  restart: stop
  tenant: default
