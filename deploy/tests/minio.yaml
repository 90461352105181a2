# A bucket for test.sh, which fills in the image. Its data goes with the pod.
apiVersion: v1
kind: Secret
metadata: {name: minio}
stringData: {AWS_ACCESS_KEY_ID: ringfleet, AWS_SECRET_ACCESS_KEY: only-for-this-test}
---
apiVersion: v1
kind: Service
metadata: {name: minio}
spec:
  selector: {app: minio}
  ports: [{port: 9000}]
---
apiVersion: v1
kind: Pod
metadata: {name: minio, labels: {app: minio}}
spec:
  enableServiceLinks: false
  securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: minio
      image: MINIO_IMAGE
      # A folder of the drive is a bucket.
      command: [sh, -c, "mkdir -p /data/drive/state && exec minio server --quiet /data/drive"]
      env:
        - {name: HOME, value: /data}
        - {name: MINIO_UPDATE, value: "off"}
        - {name: MINIO_ROOT_USER, valueFrom: {secretKeyRef: {name: minio, key: AWS_ACCESS_KEY_ID}}}
        - {name: MINIO_ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: minio, key: AWS_SECRET_ACCESS_KEY}}}
      readinessProbe: {httpGet: {path: /minio/health/cluster, port: 9000}, periodSeconds: 2}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
