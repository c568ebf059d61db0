"""Defines the commands that read and change the cluster's files: `fs`."""

from __future__ import annotations

from clusterd.cli.command import WRITE_OPTIONS, WRITE_TIMEOUT, Argument, Command, Option, number

_PATH = Argument("PATH", "path in the cluster's file tree; a leading / is optional", complete="path")
_FILE = Argument("FILE", "file with the new content; stdin if omitted or `-`", required=False, complete="file")
_REVISION = number(0, 2**63 - 1)
_WRITE_NOTES = (
    "The parent directory must exist. Without quorum, the write is refused within a\n"
    "second and nothing changes (exit 4). If the outcome is unknown (exit 5), run\n"
    "`fs outcome ID`, or repeat the command with --id ID. The write is never applied\n"
    "twice."
)

COMMANDS = (
    Command(
        "fs put",
        "files.files:put",
        "write a file on all nodes",
        (_PATH, _FILE),
        (Option("lock", "under `lock run NAME`: fail if the lock has been lost", "NAME"), *WRITE_OPTIONS),
        _WRITE_NOTES,
    ),
    Command(
        "fs cas",
        "files.files:cas",
        "write a file only if it is unchanged, else exit 6",
        (_PATH, _FILE),
        (
            Option(
                "revision",
                "expected revision of the file, or 0 if it must not exist",
                "R",
                required=True,
                convert=number(0, 2**63 - 1),
            ),
            *WRITE_OPTIONS,
        ),
        _WRITE_NOTES,
    ),
    Command(
        "fs cat",
        "files.files:cat",
        "print a file",
        (_PATH,),
        (Option("linearizable", "include every write that has already been acknowledged"), WRITE_TIMEOUT),
    ),
    Command(
        "fs edit",
        "files.edit:edit",
        "edit or create a file in your editor",
        (_PATH,),
        (WRITE_TIMEOUT,),
        "Uses $VISUAL, $EDITOR or an installed editor. If the editor exits with an error,\n"
        "nothing is written. If the file has been changed in the meantime, you are asked\n"
        "what to do; without a terminal, the command exits with 6. If your text cannot be\n"
        "written, a private copy is kept and the error message shows its path.",
    ),
    Command(
        "fs ls",
        "files.files:ls",
        "list a directory",
        (_PATH._replace(required=False),),
        (
            Option("recursive", "include subdirectories", short="R"),
            Option("prefix", "list paths that start with PATH, such as nodes/n1/lxc/10"),
        ),
    ),
    Command(
        "fs tree",
        "files.tree:tree",
        "show a directory and its contents as a tree",
        (_PATH._replace(required=False),),
        (Option("depth", "number of levels to show", "N", convert=number(1, 64)),),
        "With --json, prints the same as `fs ls -R --json`, limited to the given depth.",
    ),
    Command(
        "fs grep",
        "files.grep:grep",
        "print the lines that match a pattern",
        (
            Argument("PATTERN", "a Python regular expression (similar to grep -E)"),
            _PATH._replace(required=False, help="file or directory to search; default: all files"),
        ),
        (
            Option("ignore-case", "ignore case distinctions", short="i"),
            Option("files-with-matches", "print only the names of matching files", short="l"),
            Option("line-number", "print line numbers", short="n"),
            Option("fixed-strings", "treat PATTERN as plain text", short="F"),
            Option("count", "print only the number of matching lines per file", short="c"),
        ),
        "Exits 0 if a line matches, 1 if none does, and 2 or higher on errors. Private\n"
        "directories are skipped unless you are allowed to list them. With --json, all\n"
        "matching lines are always printed; -l, -n and -c have no effect.",
    ),
    Command("fs stat", "files.files:stat", "show metadata of a file or directory", (_PATH,)),
    Command(
        "fs rm",
        "files.files:rm",
        "remove a file or directory",
        (_PATH,),
        (
            Option("recursive", "remove a directory and its contents", short="r"),
            Option("revision", "fail (exit 6) unless PATH has revision R", "R", convert=_REVISION),
            *WRITE_OPTIONS,
        ),
    ),
    Command(
        "fs mkdir",
        "files.files:mkdir",
        "create a directory",
        (_PATH,),
        (Option("parents", "also create missing parents; no error if PATH exists", short="p"), *WRITE_OPTIONS),
    ),
    Command(
        "fs mv",
        "files.files:mv",
        "rename or move a file or directory",
        (_PATH._replace(name="FROM"), _PATH._replace(name="TO", help="new path")),
        (Option("no-clobber", "fail (exit 6) if TO exists", short="n"), *WRITE_OPTIONS),
    ),
    Command(
        "fs apply",
        "files.apply:apply",
        "apply several changes atomically",
        (_FILE._replace(help="file with one change per line; stdin if omitted or `-`"),),
        WRITE_OPTIONS,
        "Each line is `put PATH FILE`, `mkdir PATH`, `mv FROM TO` or `rm [-r] PATH`.\n"
        "Lines are applied in order. With `if PATH REVISION`, nothing is changed (exit 6)\n"
        "unless PATH has this revision; revision 0 means that it must not exist. The data\n"
        "cannot exceed 256 KiB.",
    ),
    Command(
        "fs watch",
        "files.files:watch",
        "print file changes until Ctrl-C",
        (_PATH._replace(required=False),),
        (Option("from", "start with the changes after revision R", "R", convert=number(0, 2**63 - 1)),),
    ),
    Command(
        "fs log",
        "files.history:log",
        "show who changed a file or directory, and when",
        (_PATH._replace(required=False),),
        (Option("limit", "show the latest N changes; default: 50", "N", default=50, convert=number(1, 999)),),
        "Also works for removed and renamed files. Each node records the changes that it\n"
        "applies, for 30 days and up to 256 MiB, so nodes may know different parts of the\n"
        "past. A note shows where changes may be missing.",
    ),
    Command(
        "fs diff",
        "files.history:diff",
        "compare two versions of a file or directory",
        (_PATH,),
        (
            Option("revision", "the older version; default: before the latest change", "R", convert=_REVISION),
            Option("to", "the newer version; default: the current one", "R", convert=_REVISION),
        ),
        "Any revision can be given, not only those that `fs log` lists for PATH.",
    ),
    Command(
        "fs restore",
        "files.history:restore",
        "restore an earlier version of a file or directory",
        (_PATH,),
        (Option("revision", "the version to restore; see `fs log`", "R", required=True, convert=_REVISION),),
        "The version is written as a new revision. This also brings back removed files.\n"
        "In a directory, files that did not exist then are kept, and private files, keys,\n"
        "rights and locks are skipped. If a file is changed at the same time, the change\n"
        "is kept (exit 6).",
    ),
    Command(
        "fs outcome",
        "files.files:outcome",
        "show the outcome of a write that exited with 5",
        (Argument("ID", "operation id from the error message"),),
    ),
    Command(
        "fs discarded",
        "files.discarded:discarded",
        "list, show and restore quarantined files",
        (
            Argument(
                "ID", "list the files under this id; a unique prefix is enough", required=False, complete="quarantined"
            ),
            Argument("PATH", "print this file", required=False, many=True),
        ),
        (
            Option("restore", "restore each PATH unless it exists in the tree"),
            Option("all", "restore all files under ID"),
            Option("overwrite", "also replace files that differ in the tree"),
            Option("to", "copy each PATH, or everything, to a new local directory", "DIR", complete="file"),
        ),
        "Files are quarantined when a merge or a join replaces them. They are read from\n"
        "this host's disk, so run this as root or as the daemon's user. Restoring a\n"
        "directory restores its contents and never removes files. Exits 6 if the tree\n"
        "contains a different version of a file, which is then kept.",
    ),
)
