"""The system section, of which clusterd uses two keys."""

import pytest

from clusterd.config.parser import ConfigError
from tests.clusterd.config.samples import config_of, three


def test_real_time_scheduling_is_the_default():
    """Real-time scheduling is requested unless the file contains `sched_rr: no`."""
    assert config_of(three()).realtime
    assert not config_of(three("system {\n  sched_rr: no\n}\n")).realtime


def test_an_invalid_switch_is_an_error():
    """Only yes and no are accepted."""
    with pytest.raises(ConfigError) as caught:
        config_of(three("system {\n  sched_rr: try\n}\n"))
    (line,) = caught.value.lines
    assert "sched_rr" in line


def test_other_keys_of_the_system_section_cause_no_warning():
    """Existing corosync.conf files contain keys that only corosync needs."""
    assert config_of(three("system {\n  priority: max\n  move_to_root_cgroup: no\n}\n")).warnings == ()


def test_busy_poll_is_still_accepted():
    """The option is gone, but a cluster that has it must start and change its configuration."""
    config = config_of(three("system {\n  busy_poll: 300\n}\n"))
    assert not config.warnings and not config.unknown
