# Any flag of `ringfleet node`, with underscores for hyphens.
identity: /etc/ringfleet/n1
listen: 10.0.0.4:7400
http: 10.0.0.4:7401
coordinators: ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"]
metrics_detail: device
# Durable sets need a store that all nodes share, such as s3://BUCKET/PREFIX.
store: none
