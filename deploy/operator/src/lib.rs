//! Kubernetes controller for `ActorSet` resources.
