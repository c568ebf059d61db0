"""Typical uses of common programs, as scripts for bash.

A script works in the current directory. $OUT is an empty directory on a disk, for files that leave the tree or come
from outside.
"""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.mounted.tree import Contents


@dataclass(frozen=True)
class Program:
    """A typical use of a program.

    needs:  the commands that must be installed.
    script: the script; it ends at the first command that fails.
    """

    name: str
    needs: str
    script: str


@dataclass(frozen=True)
class RefusedProgram(Program):
    """A use that the mount must refuse.

    message: part of the error message.
    left:    all files that exist afterwards.
    """

    message: str
    left: Contents


def run(program: Program, directory: Path, out: Path) -> subprocess.CompletedProcess[str]:
    """Run the script to completion, with a language and a time zone that do not depend on the machine."""
    home = out / "home"
    home.mkdir(parents=True, exist_ok=True)
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "OUT": str(out),
        "LC_ALL": "C.UTF-8",
        "TZ": "UTC",
        "TERM": "xterm",
    }
    command = ["bash", "-eu", "-o", "pipefail", "-c", f"umask 027\n{program.script}"]
    return subprocess.run(
        command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=50
    )


TREE = """
mkdir -p tree/below/empty
echo one > tree/one
echo two > tree/below/two
head -c 300000 /dev/zero | tr '\\0' z > tree/below/large
"""
VIM = "vim -es -u NONE -i NONE -c 'set backupskip= {}' -c '%s/old/new/' -c wq file"

PROGRAMS = [
    Program("bash, > and >>", "bash", "echo one > file; echo two >> file; : > empty; (echo a; echo b) > both"),
    Program("bash, here-document", "bash", "cat > file <<END\n$((1 + 1)) lines\nof text\nEND\ncat file"),
    Program(
        "bash, noclobber",
        "bash",
        """echo one > file
set -C
! echo two > file
echo new > new
echo three >| file""",
    ),
    Program(
        "bash, both ends open",
        "bash",
        "echo abc > file; exec 3<>file; read -r -n1 x <&3; printf X >&3; exec 3>&-; cat file",
    ),
    Program("vim", "vim", f"echo old > file; {VIM.format('swapfile')}; cat file"),
    Program("vim without a swap file", "vim", f"echo old > file; {VIM.format('noswapfile nowritebackup')}; cat file"),
    Program("vim with backups, by rename", "vim", f"echo old > file; {VIM.format('backup backupcopy=no')}; cat file~"),
    Program("vim with backups, by copy", "vim", f"echo old > file; {VIM.format('backup backupcopy=yes')}; cat file~"),
    Program(
        "nano",
        "nano tmux",
        """echo old > file
tmux -S $OUT/tmux new-session -d -x 80 -y 24 'nano --backup --locking file'
shows() { for _ in $(seq 200); do tmux -S $OUT/tmux capture-pane -p | grep -q "$1" && return; sleep 0.05; done; false; }
shows old
tmux -S $OUT/tmux send-keys new Space C-o
shows 'Name to Write'
tmux -S $OUT/tmux send-keys Enter
shows 'Wrote 1 line'
tmux -S $OUT/tmux send-keys C-x
for _ in $(seq 200); do tmux -S $OUT/tmux has-session 2>/dev/null || break; sleep 0.05; done
cat file""",
    ),
    Program("sed -i", "sed", "printf 'a\\nb\\n' > file; sed -i s/a/x/ file; sed -i.bak s/b/y/ file; cat file file.bak"),
    Program("cp -a", "cp", f"{TREE}cp -a tree copy; cp -a tree $OUT/; cp -a $OUT/tree back; diff -r tree back"),
    Program(
        "cp over what exists",
        "cp",
        """echo one > a
echo two > b
cp a b
cp --backup=numbered a b
cp -u a b
cat b""",
    ),
    Program(
        "mv",
        "mv",
        """echo one > a
echo two > b
mv a b
mv b $OUT/
mv $OUT/b c
mkdir d
mv c d/
mv -n d/c e
cat e""",
    ),
    Program("mv of a full directory", "mv", "mkdir a c; echo one > a/one; mv a b; mv b c/; ls c/b"),
    Program(
        "rsync -a",
        "rsync",
        f"""{TREE}rsync -a tree $OUT/
rsync -a $OUT/tree/ copy/
test -z "$(rsync -ai $OUT/tree/ copy/)" || {{ rsync -aivvn $OUT/tree/ copy/; false; }}
rm tree/one; echo more >> tree/below/two
rsync -a --delete tree/ copy/
rsync -a --inplace --no-whole-file --ignore-times tree/ copy/
diff -r tree copy""",
    ),
    Program(
        "tar",
        "tar",
        f"""{TREE}tar cf $OUT/t.tar tree
mkdir new
tar xf $OUT/t.tar -C new
tar xf $OUT/t.tar
diff -r tree new/tree
tar df $OUT/t.tar""",
    ),
    Program(
        "find",
        "find",
        f"""{TREE}find . -type f -size +1k
find . -type d -empty
find . -name 't*' | sort
find tree -depth -delete
ls""",
    ),
    Program(
        "git",
        "git",
        """git init -q -b main .
git config user.name me; git config user.email me@localhost
mkdir below; echo one > one; echo two > below/two
git add .; git commit -qm first
test -z "$(git status --porcelain)"
echo more >> one; git status --porcelain; git commit -qam second
git checkout -q -b side HEAD^; git mv one three; git commit -qm third; git merge -q -m merged main
git gc -q; git fsck --no-progress; git stash list
git log --format=%s | sort
git clone -q . $OUT/clone; diff -r -x .git . $OUT/clone
rm -rf .git""",
    ),
    Program(
        "Python",
        "python3",
        """python3 - <<END
import os, pathlib, shutil, tempfile
here = pathlib.Path(".")
(here / "a" / "b").mkdir(parents=True)
(here / "a" / "b" / "text").write_text("text")
shutil.copytree("a", "copy")
shutil.copy2("a/b/text", "text"); shutil.move("text", "a/moved"); shutil.rmtree("a/b")
with tempfile.NamedTemporaryFile("w", dir=here, delete=False) as file:
    file.write("whole"); file.flush(); os.fsync(file.fileno())
os.replace(file.name, "whole")
with tempfile.TemporaryFile(dir=here) as file:
    file.write(b"scratch"); file.seek(0); assert file.read() == b"scratch"
with tempfile.TemporaryDirectory(dir=here) as name:
    pathlib.Path(name, "x").touch()
with open("whole", "r+") as file:
    file.truncate(3)
print(sorted(os.listdir()))
END""",
    ),
    Program(
        "Perl, a new file renamed",
        "perl",
        """echo old > file.cfg
perl -MFcntl -e 'my $name = "file.cfg"; my $new = "$name.tmp.$$";
sysopen(my $file, $new, O_WRONLY | O_CREAT | O_EXCL, 0640) or die "open $new: $!";
print $file "new\\n" x 1000 or die $!;
close($file) or die "close: $!"; rename($new, $name) or die "rename: $!"; print -s $name, "\\n"'""",
    ),
    Program(
        "install",
        "install",
        """echo one > $OUT/one
install -d -m 755 a/b
install -m 640 $OUT/one a/b/
install -m 640 a/b/one a/b/two""",
    ),
    Program(
        "other modes, owners and times",
        "chmod install rsync tar",
        """mkdir $OUT/from
echo one > $OUT/from/one
chmod 604 $OUT/from/one
chmod 1777 $OUT/from
[ $(id -u) != 0 ] || chown -R 1:1 $OUT/from
touch key; chmod 600 key
cp -p $OUT/from/one copied
install -m 600 $OUT/from/one installed
rsync -a $OUT/from/ .
mkdir unpacked
tar c -C $OUT from | tar xp --same-owner -C unpacked
sed -i s/one/two/ copied
chmod -R go= unpacked""",
    ),
    Program(
        "truncate",
        "truncate",
        """truncate -s 100 file
truncate -s -10 file
truncate -s 3 new
stat -c %s file new""",
    ),
    Program(
        "dd",
        "dd",
        """printf 0123456789 > file
printf XY | dd of=file bs=1 seek=3 conv=notrunc,fsync status=none
printf end | dd of=file oflag=append conv=notrunc status=none
dd if=/dev/zero of=zeros bs=4k count=100 conv=fdatasync status=none
dd if=zeros of=direct bs=4k iflag=direct oflag=direct status=none
cat file""",
    ),
    Program(
        "touch",
        "touch",
        """touch -d @86400 file
touch -r file other
mkdir d
touch -d @5 d
touch -c missing
stat -c '%n %Y' file other d""",
    ),
    Program(
        "tee, sort -o, split",
        "tee sort split",
        """seq 9 -1 1 | tee file | wc -l
sort -o file file
split -l 3 file part.
cat part.ac""",
    ),
    Program(
        "rm, rmdir, du, df, ls",
        "rm du df",
        f"""{TREE}ls -lR > $OUT/ls
du -s tree > $OUT/du
df . > $OUT/df
rm -r tree/below
rm tree/one
rmdir tree""",
    ),
]

REFUSED = [
    RefusedProgram("ln", "ln", "echo one > file; ln file new", "Operation not permitted", {"file": b"one\n"}),
    RefusedProgram("ln -s", "ln", "echo one > file; ln -s file new", "Operation not permitted", {"file": b"one\n"}),
    RefusedProgram("mkfifo", "mkfifo", "mkfifo pipe", "Operation not permitted", {}),
    RefusedProgram("flock", "flock", "echo one > file; flock file true", "No locks available", {"file": b"one\n"}),
    RefusedProgram(
        "sqlite3",
        "sqlite3",
        "sqlite3 file 'create table t(a); insert into t values(1)'",
        "database is locked",
        {"file": b""},
    ),
    RefusedProgram(
        "a file too large",
        "dd",
        "echo one > file; dd if=/dev/zero of=file bs=64k count=17",
        "File too large",
        {"file": b"one\n"},
    ),
    RefusedProgram(
        "cp of a file too large", "cp", "truncate -s 2M $OUT/large; cp $OUT/large file", "File too large", {"file": b""}
    ),
]
