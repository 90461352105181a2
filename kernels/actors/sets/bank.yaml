# The accounts of `ringfleet bench bank`.
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata:
  name: bank
spec:
  type: bank
  keys:
    dense:
      count: 100000
  shards: 24
