#!/bin/sh
# Builds DIR/guest.qcow2, a small Linux from Debian's packages that boots by BIOS and by UEFI: build.sh DIR
#
# It runs from its initial ramdisk (init.sh), and mounts its second partition at /data. No loop device is needed.
set -eu
PATH=$PATH:/usr/sbin:/sbin
here=$(dirname "$(realpath "$0")")
mkdir -p "$1/packages"
cd "$1"

if [ ! -d files ]; then
    kernel=$(apt-cache depends linux-image-cloud-amd64 | awk '$1 == "Depends:" { print $2; exit }')
    (cd packages && apt-get -qq download "$kernel" busybox-static qemu-guest-agent systemd-boot-efi 2>/dev/null)
    for package in packages/*.deb; do dpkg-deb --extract "$package" unpacked; done
    mv unpacked files
fi
rm -rf root ./*.img
mkdir -p root/bin root/lib

cp "$(find files -type f -name busybox -path '*bin/*')" "$(find files -name qemu-ga -type f)" root/bin
ldd root/bin/qemu-ga | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory root
cc -O2 -static -s -o root/bin/writer "$here/writer.c"
install "$here/init.sh" root/init
modules=$(dirname "$(find files -name modules.builtin)")
(cd "$modules/.." && find . -name '*.ko*' | grep -E '/(virtio[^/]*|scsi_(mod|common)|s[dr]_mod|cdrom|isofs|t10-pi|crc[^/]*|(net_)?failover|evdev|button|efivarfs)\.ko' |
    cpio --quiet -pd "$OLDPWD/root/lib/modules")
(cd root && find . | cpio --quiet -o -H newc -R 0:0) >initrd.img

options="console=ttyS0 quiet no_timer_check tsc=unstable cryptomgr.notests mitigations=off"
truncate -s 47M boot.img
mformat -i boot.img -h 64 -s 32 -H 2048
mmd -i boot.img EFI EFI/BOOT loader loader/entries
mcopy -i boot.img files/boot/vmlinuz-* ::linux
mcopy -i boot.img initrd.img ::initrd
mcopy -i boot.img files/usr/lib/systemd/boot/efi/systemd-bootx64.efi ::EFI/BOOT/BOOTX64.EFI
printf 'linux /linux\ninitrd /initrd\noptions %s\n' "$options" | mcopy -i boot.img - ::loader/entries/linux.conf
printf 'default /linux initrd=/initrd %s\n' "$options" | mcopy -i boot.img - ::syslinux.cfg
syslinux --install boot.img

truncate -s 1G disk.img
printf '1M,47M,uefi,*\n48M,,linux\n' | sfdisk --quiet disk.img
dd status=none conv=notrunc if=/usr/lib/SYSLINUX/mbr.bin of=disk.img
dd status=none conv=notrunc,sparse bs=1M seek=1 if=boot.img of=disk.img
mke2fs -q -t ext4 -E offset=$((48 << 20)),nodiscard disk.img 976M
qemu-img convert -O qcow2 disk.img guest.qcow2
rm -rf root ./*.img
