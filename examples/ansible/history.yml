# Adds one shared history to the servers of srpnode.yml, whatever their groups. It needs at least
# three, and gives each NATS and the HTTP service. It also upgrades an older NATS, after an export.
#   ansible-playbook --inventory inventory.ini --user root srpnode.yml history.yml
# The first run writes a password to nats.password beside this file. Keep it for later runs.
- name: Install or upgrade NATS
  hosts: all
  become: true
  any_errors_fatal: true
  gather_facts: false
  vars:
    # Debian 12 and 13 have versions that lose confirmed events. This one passes bench/durability.py.
    nats_version: 2.15.1
    nats_revision: 1
    nats_sha256:  # from the signed package index of Debian testing
      amd64: 31ef4ceaa84e8248d449e508472e3770c17c3695cb5cb0ee96e03912724ea884
      arm64: 68923b614b6b5594bbd63ffdce7258c2155ec448fb4cb7efd099bf9273eca128
    nats_mirror: https://deb.debian.org/debian
    nats_archive: https://snapshot.debian.org/archive/debian/20261227T000000Z
    export_file: /var/backups/srpnode-before-nats-upgrade.srph  # empty for no export

    architecture: "{{ {'x86_64': 'amd64', 'aarch64': 'arm64'}.get(ansible_facts.architecture, ansible_facts.architecture) }}"
    package: nats-server_{{ nats_version }}-{{ nats_revision }}_{{ architecture }}.deb
    # By server: 0 without NATS.
    versions: "{{ dict(groups['all'] | zip(found.results | map(attribute='stdout', default='unknown'))) }}"
    is_due: "{{ versions[inventory_hostname] is version(nats_version, '<') }}"
    due: "{{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', versions)) | selectattr('1', 'version', nats_version, '<') | map('first') | list }}"
    is_upgrade: "{{ due | map('extract', versions) | reject('eq', '0') | list | length > 0 }}"
  tasks:
    - name: Gather facts, and leave out the servers that are down
      ansible.builtin.setup:
        gather_subset: ["!all"]
      any_errors_fatal: false

    - name: Find the version of NATS on every server, also beyond --limit
      ansible.builtin.shell: /usr/sbin/nats-server --version | grep -o '[0-9][0-9.]*' || echo 0
      delegate_to: "{{ item }}"
      loop: "{{ groups['all'] }}"
      run_once: true
      ignore_unreachable: true
      register: found
      changed_when: false
      check_mode: false

    # Versions decide differently which of two concurrent writes to refuse. Replicas of different
    # versions then diverge.
    - name: Never run two versions together
      when: due | length > 0
      run_once: true
      ansible.builtin.assert:
        that: groups['all'] | difference(due) | map('extract', versions) | difference(['0', nats_version]) | length == 0
        fail_msg: >-
          This run would install NATS {{ nats_version }} beside another version: {{ versions }}.
          Run the playbook for all servers while all are up. If one has a newer NATS, set nats_version,
          nats_revision and nats_sha256 to that.

    - name: Require a checksum for this architecture
      when: is_due
      ansible.builtin.assert:
        that: architecture in nats_sha256
        fail_msg: nats_sha256 has no checksum for {{ architecture }}. Install NATS {{ nats_version }} on all servers yourself, and run the playbook again.

    - name: Install the HTTP service
      ansible.builtin.apt:
        name: srpnode-web
        update_cache: true

    - name: Download NATS before anything stops
      when: is_due
      block:
        - name: Take it from a mirror of Debian
          ansible.builtin.get_url:
            url: "{{ nats_mirror }}/pool/main/n/nats-server/{{ package }}"
            checksum: sha256:{{ nats_sha256[architecture] }}
            dest: /var/cache/apt/archives/{{ package }}
            mode: "0644"
      rescue:
        - name: Take it from Debian's archive, because mirrors keep only the newest version
          ansible.builtin.get_url:
            url: "{{ nats_archive }}/pool/main/n/nats-server/{{ package }}"
            checksum: sha256:{{ nats_sha256[architecture] }}
            dest: /var/cache/apt/archives/{{ package }}
            mode: "0644"

    - name: Find out whether NATS has history already
      ansible.builtin.stat:
        path: /var/lib/nats/jetstream/$G/streams
      register: streams

    - name: Export the history on one server
      when: is_upgrade and export_file != '' and [inventory_hostname] == holders[:1]
      vars:
        holders: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('streams.stat.exists') | map(attribute='inventory_hostname') | list }}"
      ansible.builtin.command:
        argv: [srpnode, history, export, "{{ export_file }}"]

    - name: Stop the old NATS on all servers
      when: is_upgrade
      block:
        - name: Stop the writes; clients queue their events meanwhile
          ansible.builtin.service:
            name: srpnode-http
            state: stopped

        - name: Let the replicas apply the last writes
          ansible.builtin.wait_for:
            timeout: 5

        - name: Stop NATS
          when: versions[inventory_hostname] != '0'
          ansible.builtin.service:
            name: nats-server
            state: stopped
      always:
        - name: Serve URLs again
          ansible.builtin.service:
            name: srpnode-http
            state: started

    - name: Install NATS
      when: is_due
      ansible.builtin.command: dpkg --force-confold --install /var/cache/apt/archives/{{ package }}

    - name: Keep `apt upgrade` from upgrading one server alone
      ansible.builtin.dpkg_selections:
        name: nats-server
        selection: hold

    - name: Start NATS
      ansible.builtin.service:
        name: nats-server
        state: started

- name: History on NATS JetStream
  hosts: all
  become: true
  serial: 1
  vars:
    application: chat
    retention: 7d
    url_hosts: "{{ groups['all'] }}"  # add any other name that clients have in their URL
    addresses: "{{ groups['all'] | map('extract', hostvars, 'private_address') | list }}"
    password: "{{ lookup('password', playbook_dir + '/nats.password', chars=['hexdigits'], length=40) }}"
  tasks:
    - name: Let the servers reach each other's NATS
      ansible.builtin.command: ufw allow proto tcp from {{ item }} to {{ private_address }} port 4222,6222
      loop: "{{ addresses }}"
      register: firewall
      changed_when: "'added' in firewall.stdout"

    - name: Create the directory of JetStream
      ansible.builtin.file:
        path: /var/lib/nats
        state: directory
        owner: nats
        mode: "0700"

    # By default NATS takes a share of what is free at its start, so a restart can leave it full.
    - name: Measure its disk
      ansible.builtin.command: df --block-size=1M --output=size /var/lib/nats
      register: disk
      changed_when: false

    - name: Create the drop-in directory of NATS
      ansible.builtin.file:
        path: /etc/systemd/system/nats-server.service.d
        state: directory
        mode: "0755"

    - name: Restart NATS after a crash, or until its address exists
      ansible.builtin.copy:
        content: |
          [Service]
          Restart=always
          RestartSec=3s
        dest: /etc/systemd/system/nats-server.service.d/restart.conf
        mode: "0644"
      notify: Restart NATS

    - name: Configure NATS
      ansible.builtin.copy:
        content: |
          server_name: "{{ inventory_hostname }}"
          listen: "{{ private_address }}:4222"
          authorization { user: srpnode, password: "{{ password }}" }
          http: "127.0.0.1:8222"
          jetstream {
            store_dir: "/var/lib/nats"
            max_file_store: {{ disk.stdout_lines[1] | int * 3 // 4 }}MB
            sync_interval: always  # a confirmed event survives a power failure of all servers
          }
          cluster {
            name: srpnode
            listen: "{{ private_address }}:6222"
            authorization { user: route, password: "{{ password }}" }
            routes: [
          {% for address in addresses %}
              "nats://route:{{ password }}@{{ address }}:6222"
          {% endfor %}
            ]
          }
        dest: /etc/nats-server.conf
        group: nats
        mode: "0640"
      diff: false
      notify: Restart NATS

    - name: Give the password to the HTTP service
      ansible.builtin.copy:
        content: "srpnode:{{ password }}\n"
        dest: /etc/srpnode-nats.secret
        group: srpnode-http
        mode: "0640"
      diff: false
      notify: Restart srpnode

    - name: Turn history on
      ansible.builtin.copy:
        content: |
          [history]
          engine = "nats://{{ private_address }}, nats://{{ addresses | reject('eq', private_address) | join(', nats://') }}"
          credentials_file = "/etc/srpnode-nats.secret"
          hosts = {{ url_hosts | to_json }}

          [[application]]
          name = "{{ application }}"
          history = "{{ retention }}"
        dest: /etc/srpnode.toml.d/history.toml
        mode: "0644"
      notify: Restart srpnode

  post_tasks:
    - name: Wait until NATS has caught up, before the next server restarts
      when: streams.stat.exists
      ansible.builtin.uri:
        url: http://127.0.0.1:8222/healthz
      register: health
      until: health.status == 200
      retries: 60
      delay: 5

  handlers:
    - name: Restart NATS
      ansible.builtin.systemd:
        name: nats-server
        state: restarted
        enabled: true
        daemon_reload: true

    - name: Restart srpnode
      ansible.builtin.service:
        name: srpnode
        state: restarted
