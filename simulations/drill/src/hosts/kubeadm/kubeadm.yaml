apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{ token: "{token}" }]
localAPIEndpoint: { advertiseAddress: "{ip}" }
nodeRegistration: { imagePullPolicy: Never, ignorePreflightErrors: [SystemVerification] }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: "{kubernetes}"
imageRepository: drill.test
controlPlaneEndpoint: api:6443
dns: { disabled: true }
proxy: { disabled: true }
etcd: { local: { imageTag: "{etcd}" } }
---
# The hosts share a kernel, a disk and swap, and their cgroups have no controllers.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failSwapOn: false
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: { nodefs.available: 0%, imagefs.available: 0% }
