# Finishes the image of guest.sh, from within.
set -e
useradd -m -s /bin/bash ann
useradd -m -s /bin/bash ben
echo 'ann ALL=NOPASSWD: ALL' >/etc/sudoers.d/ann
echo guest >/etc/hostname
echo '127.0.0.1 localhost guest' >/etc/hosts
systemctl mask getty.target timers.target ldconfig.service systemd-hwdb-update.service
printf '%s\n' virtio_pci virtio_blk ext4 >>/etc/initramfs-tools/modules
update-initramfs -u
cp /boot/vmlinuz-* /kernel
cp /boot/initrd.img-* /initrd
