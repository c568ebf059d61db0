#!/bin/sh
# Prints the path of a disk like Debian's genericcloud image, with the guest agent and writer.c added. Run it as root.
#
# The disk is built from Debian's packages, and kept beside the system that it was made from. It boots only by UEFI.
set -eu
PATH=$PATH:/usr/sbin:/sbin
here=$(dirname "$(realpath "$0")")
packages=linux-image-cloud-amd64,shim-signed,grub-efi-amd64-signed,systemd-sysv,systemd-resolved,udev,dbus,netplan.io
packages=$packages,cloud-init,cloud-guest-utils,e2fsprogs,openssh-server,sudo,qemu-guest-agent
system=$("$here/../../../packaging/deb.sh" --image 12 cloud $packages)
disk=${system%.tar}-$(cat "$0" "$here/writer.c" | cksum | cut -d " " -f 1).qcow2
echo "$disk"
[ ! -e "$disk" ] || [ -n "$(find "$system" -newer "$disk")" ] || exit 0

work=$(mktemp -d "$disk.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p root/boot/grub
tar -xf "$system" -C root
cc -O2 -static -s -o root/usr/local/bin/writer "$here/writer.c"
rm -f root/etc/ssh/ssh_host_* root/var/lib/dbus/machine-id
: >root/etc/machine-id
echo localhost >root/etc/hostname
echo 'LABEL=root / ext4 discard 0 1' >root/etc/fstab
# An emulated processor needs minutes for an RSA key, or for a locale.
printf 'ssh_genkeytypes: [ed25519]\nlocale: false\n' >root/etc/cloud/cloud.cfg.d/fast.cfg
chroot root systemctl --quiet enable systemd-networkd
printf 'linux /vmlinuz root=LABEL=root ro console=tty0 console=ttyS0,115200 %s\ninitrd /initrd.img\nboot\n' \
    "quiet no_timer_check cryptomgr.notests mitigations=off" >root/boot/grub/grub.cfg

truncate -s 124M boot.img
mformat -i boot.img -v EFI -h 64 -s 32 -H 2048
mmd -i boot.img EFI EFI/BOOT
mcopy -i boot.img root/usr/lib/shim/shimx64.efi.signed ::EFI/BOOT/BOOTX64.EFI
mcopy -i boot.img root/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed ::EFI/BOOT/grubx64.efi
printf 'search --label --set root root\nconfigfile /boot/grub/grub.cfg\n' | mcopy -i boot.img - ::EFI/BOOT/grub.cfg

truncate -s 2G disk.img
printf 'label: gpt\n15: start=1M,size=124M,type=uefi\n1: start=128M,size=1919M,type=linux\n' | sfdisk --quiet disk.img
dd status=none conv=notrunc,sparse bs=1M seek=1 if=boot.img of=disk.img
mke2fs -q -t ext4 -L root -d root -E offset=$((128 << 20)),nodiscard disk.img 1919M >&2
qemu-img convert -O qcow2 disk.img disk.qcow2
mv disk.qcow2 "$disk"
