# The actor sets of the nexmark application. Each is named like its actor type, which is how actors address each other.
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.seller
spec:
  type: nexmark.seller
  keys: hashed
  shards: 32
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.lot
spec:
  type: nexmark.lot
  keys: hashed
  shards: 32
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.category
spec:
  type: nexmark.category
  keys: hashed
  shards: 4
  durability: volatile
  restart: stop
  tenant: default
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: nexmark.window
spec:
  type: nexmark.window
  keys: hashed
  shards: 8
  durability: volatile
  restart: stop
  tenant: default
