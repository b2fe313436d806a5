"""How ssh_config is evaluated. No connection is opened."""

import pytest

from harness.api.backend import Host, Hosts
from harness.errors import UsageError
from nodes.backends.ssh.login import PASSWORD, Login

pytestmark = pytest.mark.needs("ssh")


def connection(directory, config, **fields):
    (directory / "config").write_text(config)
    host = Host(host="db", **fields)
    return Login("n1", host, Hosts(hosts=(host,), ssh_config=str(directory / "config")))._connection()


def test_nested_and_conditional_includes_are_followed(tmp_path):
    (tmp_path / "outer").write_text(f"Match user admin\n Include {tmp_path}/inner\n")
    (tmp_path / "inner").write_text("HostName %h.test\nPort 2222\nProxyCommand relay %h %p %r\n")
    config = f"Include {tmp_path}/out*\n"
    assert connection(tmp_path, config, user="admin").gateway == "relay db.test 2222 admin"
    assert connection(tmp_path, config, user="admin", port=23).port == 23
    assert connection(tmp_path, config, user="other").host == "db"


def test_jump_hosts_are_visited_in_order_and_get_no_password(tmp_path, monkeypatch):
    monkeypatch.setenv(PASSWORD, "secret")
    last = connection(tmp_path, "Host db\n ProxyJump a@first:21,b@[::1]:23\n", user="c")
    hops = last.gateway.gateway, last.gateway, last
    assert [(hop.user, hop.host, hop.port, hop.connect_kwargs.get("password")) for hop in hops] == [
        ("a", "first", 21, None),
        ("b", "::1", 23, None),
        ("c", "db", 22, "secret"),
    ]


def test_a_configured_key_that_does_not_exist_is_ignored(tmp_path):
    (tmp_path / "my key").touch()
    config = f'IdentityFile {tmp_path}/absent\nIdentityFile "{tmp_path}/my key"\n'
    keys = connection(tmp_path, config, identity="given").connect_kwargs["key_filename"]
    assert keys == ["given", f"{tmp_path}/my key"]


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("\nHostNam x\n", "config: line 2: Bad configuration option"),
        ("Host db\n ProxyJump other\nHost other\n ProxyJump db\n", "form a loop"),
    ],
)
def test_an_invalid_configuration_is_a_usage_error(tmp_path, config, message):
    with pytest.raises(UsageError, match=message):
        connection(tmp_path, config)
