# A bucket behind a private CA, reached through a service account, by pods of another user.
securityContext: {runAsUser: 1000740000, fsGroup: 1000740000, supplementalGroups: [2000]}
node:
  resources: {requests: {memory: 8Gi}}
  serviceAccount:
    create: true
    annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/ringfleet"}
store:
  url: s3://state/prod
  extraEnv: [{name: AWS_TIMEOUT, value: 20s}]
  extraVolumes: [{name: store-ca, configMap: {name: store-ca}}]
  extraVolumeMounts: [{name: store-ca, mountPath: /etc/ssl/certs/store-ca.crt, subPath: ca.crt}]
tls: {provider: cert-manager, issuerRef: {name: private-ca}}
