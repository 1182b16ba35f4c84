//! What a host has before kubeadm runs on it: containerd, the kubelet, and images. It has no etcd of its own.
//!
//! `.ci/tools-kubeadm` makes the programs and the images.

use crate::rig::HostMachine;
use sim_stores::trouble::Trouble;
use std::{fs, path::Path};

/// Where a host has the directory of `.ci/tools-kubeadm`.
pub(super) const TOOLS: &str = "/opt/kubeadm";

/// The kubelet sets these for the whole machine unless they have these values. The hosts see read-only files instead.
const SYSCTLS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

const FILES: [(&str, &str); 7] = [
    (
        "/etc/systemd/system/containerd.service",
        "[Service]\nType=notify\nExecStart=/usr/local/bin/containerd\nDelegate=yes\nKillMode=process\n\
         [Install]\nWantedBy=multi-user.target\n",
    ),
    (
        // the hosts' cgroups have no controllers
        "/etc/containerd/config.toml",
        "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = \"drill.test/pause:3.10.1\"\n\
         disable_cgroup = true\ndisable_apparmor = true\nrestrict_oom_score_adj = true\n",
    ),
    (
        "/etc/systemd/system/kubelet.service",
        "[Unit]\nAfter=containerd.service\nStartLimitIntervalSec=0\n\
         [Service]\nEnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env\nExecStartPre=ln -sf /dev/null /dev/kmsg\n\
         ExecStart=/usr/local/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
         --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS\n\
         Restart=always\nRestartSec=2\n[Install]\nWantedBy=multi-user.target\n",
    ),
    // with the rig's drop-in, each of the two would have mounts of its own
    ("/etc/systemd/system/containerd.service.d/rig-boot-id.conf", ""),
    ("/etc/systemd/system/kubelet.service.d/rig-boot-id.conf", ""),
    (
        "/etc/cni/net.d/10-drill.conflist",
        r#"{"cniVersion":"0.4.0","name":"drill","plugins":[{"type":"loopback"}]}"#,
    ),
    ("/etc/resolv.conf", "nameserver 127.0.0.1\n"),
];

/// Prepares a host that is off. `dir`: for files outside it.
pub(super) fn equip(machine: &mut HostMachine, tools: &Path, dir: &Path) -> Result<(), Trouble> {
    machine.bind(tools, TOOLS).map_err(|why| Trouble(format!("{why}: run .ci/tools-kubeadm")))?;
    machine.bind(&tools.join("bin"), "/usr/local/bin")?;
    // an overlay can't hold the layers of another one
    machine.volume("/var/lib/containerd")?;
    for (name, value) in SYSCTLS {
        let file = dir.join(name.replace('/', "."));
        fs::write(&file, value).map_err(|why| Trouble::of(file.display(), why))?;
        machine.bind(&file, &format!("/proc/sys/{name}"))?;
    }
    FILES.iter().try_for_each(|(file, text)| machine.put(file, text, 0o644))
}
