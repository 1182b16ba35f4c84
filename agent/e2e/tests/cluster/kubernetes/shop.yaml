apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [{name: token}]}
- {apiVersion: v1, kind: Secret, metadata: {name: token}, stringData: {word: secret}}
- {apiVersion: v1, kind: Secret, metadata: {name: token-old}}
- {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
- {apiVersion: example.com/v1, kind: Widget, metadata: {name: one}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web}
  spec:
    replicas: 2
    strategy: {type: Recreate}
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: first}]}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: kept}
  spec: &volume {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], csi: {driver: none, volumeHandle: it}}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: lost}, spec: {<<: *volume, persistentVolumeReclaimPolicy: Delete}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: kept}
  spec: &claim {volumeName: kept, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: lost}, spec: {<<: *claim, volumeName: lost}}
