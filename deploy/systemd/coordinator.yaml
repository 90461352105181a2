# Any flag of `ringfleet coordinator`, with underscores for hyphens.
identity: /etc/ringfleet/c1
listen: 10.0.0.1:7400
http: 10.0.0.1:7401
peers: ["c1=10.0.0.1:7400", "c2=10.0.0.2:7400", "c3=10.0.0.3:7400"]
