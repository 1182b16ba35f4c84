# .ci/package fills the build root, and puts the scripts of the .deb into the top directory.
%global _build_id_links none
%global _binary_payload w6.xzdio
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm

Name: requorum
Version: %{release_version}
Release: 1
Summary: Repairs etcd clusters that have lost quorum
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= %{glibc}, libgcc_s.so.1()(64bit), systemd
Requires(pre,postun): coreutils
Requires(post,preun): coreutils, diffutils, grep, systemd
Recommends: ca-certificates, dbus

%description
An etcd cluster that has lost quorum accepts no writes and does not recover by
itself. Requorum runs an agent beside each etcd member. The agents save
snapshots to S3, replace single members that lost their data, and restore all
members from the latest snapshot if quorum is lost.

%pre
# $1 is the number of versions that will be installed afterwards. Move kube-aws's own etcdadm aside.
if [ "$1" = 1 ] && [ -e /opt/bin/etcdadm ]; then mv /opt/bin/etcdadm /opt/bin/etcdadm.kube-aws; fi

%post
if [ "$1" = 1 ]; then set -- configure; else set -- configure upgrade; fi
%include %{_topdir}/postinst

%preun
[ "$1" = 0 ] || exit 0
set -- remove
%include %{_topdir}/prerm

%postun
[ "$1" = 0 ] || exit 0
[ ! -e /opt/bin/etcdadm.kube-aws ] || mv /opt/bin/etcdadm.kube-aws /opt/bin/etcdadm
# rpm renames edited settings, but etcd may still read them.
[ ! -e /etc/requorum/environment.rpmsave ] || mv /etc/requorum/environment.rpmsave /etc/requorum/environment
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
%dir /etc/requorum
%config(noreplace) /etc/requorum/environment
/opt/bin/*
/usr/bin/requorum*
/usr/lib/systemd/system/*
/usr/lib/*.d/requorum.conf
/usr/share/bash-completion/completions/requorum
/usr/share/doc/requorum
/usr/share/fish/vendor_completions.d/requorum.fish
/usr/share/man/man1/*
/usr/share/zsh/site-functions/_requorum
