package main

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// EXT4_IOC_SHUTDOWN, and its argument EXT4_GOING_FLAGS_NOLOGFLUSH: stop without writing the data or the journal.
	ext4Shutdown   = 0x8004587d
	ext4NoLogFlush = 2
)

// A disk is the directory at which a small ext4 filesystem is mounted. Its image is in memory.
type disk string

func newDisk(directory string) (disk, error) {
	d := disk(filepath.Join(directory, "disk"))
	if err := os.MkdirAll(directory, 0o700); err != nil {
		return d, err
	}
	if err := syscall.Mount("tmpfs", directory, "tmpfs", 0, "size=256m"); err != nil {
		return d, err
	}
	if err := command("", "mkfs.ext4", "-q", "-m0", "-b4096", d.image(), "208m"); err != nil {
		return d, err
	}
	return d, errors.Join(os.Mkdir(string(d), 0o700), d.mount())
}

func (d disk) image() string           { return string(d) + ".img" }
func (d disk) path(name string) string { return filepath.Join(string(d), name) }

// mount turns off what would hide a missing sync: periodic commits, and the flush before a rename.
func (d disk) mount() error {
	return command("", "mount", "-o", "loop,commit=600,noauto_da_alloc", d.image(), string(d))
}

// cutPower drops everything that was not synced, and mounts what is left. No process may be using the disk.
func (d disk) cutPower() error {
	// An unsynced file shows that writes are really lost.
	canary := d.path("canary")
	if err := os.WriteFile(canary, []byte("unsynced"), 0o600); err != nil {
		return err
	}
	if err := d.control(func(fd int) error { return unix.IoctlSetPointerInt(fd, ext4Shutdown, ext4NoLogFlush) }); err != nil {
		return err
	}
	if err := errors.Join(syscall.Unmount(string(d), 0), d.mount()); err != nil {
		return err
	}
	if content, _ := os.ReadFile(canary); len(content) > 0 {
		return errors.New("an unsynced write survived the power failure")
	}
	return d.remove("canary")
}

// remove deletes a file or directory so that a power failure does not bring it back.
func (d disk) remove(name string) error {
	return errors.Join(os.RemoveAll(d.path(name)), d.control(unix.Syncfs))
}

// fill takes all free space with a file of this name.
func (d disk) fill(name string) error {
	file, err := os.Create(d.path(name))
	if err != nil {
		return err
	}
	defer file.Close()
	for chunk := make([]byte, 1<<20); err == nil; {
		_, err = file.Write(chunk)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

func (d disk) close() {
	_ = syscall.Unmount(filepath.Dir(string(d)), syscall.MNT_DETACH)
}

func (d disk) control(call func(fd int) error) error {
	root, err := os.Open(string(d))
	if err != nil {
		return err
	}
	defer root.Close()
	return call(int(root.Fd()))
}
