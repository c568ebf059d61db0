#!/bin/busybox sh
# Process 1 of the test guest. TCP port 23 of the address in its SMBIOS serial number gives anyone a shell.
/bin/busybox --install -s /bin
mkdir -p /dev /proc /sys /tmp /data /sbin /var/run /etc/acpi/PWRF
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
depmod
modprobe -a virtio_pci virtio_scsi virtio_blk virtio_net virtio_console virtio-rng sd_mod sr_mod isofs evdev button efivarfs
until mount -t ext4 /dev/[sv]d?2 /data 2>/dev/null; do sleep 0.1; done # the order of disks varies
ip address add "$(cat /sys/class/dmi/id/product_serial)/24" dev eth0 && ip link set eth0 up

printf '#!/bin/sh\nkillall writer; umount /data; poweroff -f\n' | tee /sbin/shutdown >/etc/acpi/PWRF/00000080
chmod +x /sbin/shutdown /etc/acpi/PWRF/00000080
acpid -l /dev/null
for port in /dev/vport*; do [ ! -e "$port" ] || qemu-ga --daemonize --path "$port" --statedir /tmp; done
nc -ll -p 23 -e sh &
echo "the guest is ready"
while :; do setsid sh -c 'exec sh </dev/ttyS0 >/dev/ttyS0 2>&1'; done
