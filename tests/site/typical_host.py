"""What many Docker hosts have beside Compose's defaults.

ufw lets in only SSH, and Docker keeps its images in containerd's store. Transmission downloads to
a mergerfs pool of two disks. Miniflux is a stack in Portainer's layout, which is imitated here:
Portainer itself does not run.
"""

from __future__ import annotations

import json

from tests.installed.harness.host import Host

STACK = "feeds"
POOL = "/mnt/pool"
STACK_FOLDER = "/data/compose/7"
# The rig's / is an overlay. On a real host, /data lies on the same ext4 as /var.
FSTAB = f"""\
/var/host-data /data none bind 0 0
/var/disk1:/var/disk2 {POOL} fuse.mergerfs allow_other,minfreespace=1M,category.create=mfs 0 0
"""


def set_up(host: Host, apps: str, registry: str) -> None:
    settings = {"insecure-registries": [registry], "features": {"containerd-snapshotter": True}}
    host.run("cat > /etc/docker/daemon.json", json.dumps(settings))
    host.run("cat >> /etc/fstab", FSTAB)
    host.run(f"""
        rm /etc/edgek/agent.toml  # Only Docker knows that the registry is insecure.
        ufw allow 22/tcp
        ufw --force enable
        systemctl restart docker
        mkdir -p /var/host-data /data /var/disk1/downloads /var/disk2/downloads {POOL}
        echo first > /var/disk1/downloads/first
        echo second > /var/disk2/downloads/second
        chown -R owner: /var/disk1 /var/disk2
        systemctl daemon-reload
        systemctl start data.mount mnt-pool.mount
        sed -i 's,./data/downloads,{POOL}/downloads,' {apps}/torrents/compose.yaml
    """)


def deploy_stack(host: Host, apps: str) -> None:
    """Run Compose as Portainer does, where Portainer's volume is /data.

    Docker then creates the stack's ./data below the host's own /data."""
    host.run(f"""
        docker volume create portainer_data
        volume=$(docker volume inspect --format '{{{{.Mountpoint}}}}' portainer_data)
        stack=$volume{STACK_FOLDER.removeprefix("/data")}
        mkdir -p $stack
        cat {apps}/{STACK}/compose.yaml > $stack/docker-compose.yml
        cat {apps}/{STACK}/.env > $stack/stack.env
        rm -r {apps}/{STACK}
        unshare --mount sh -ec "
            mount --bind $volume /data
            cd {STACK_FOLDER}
            docker compose -p {STACK} -f docker-compose.yml --env-file stack.env up -d"
    """)
