# Adds one shared history to the servers of srpnode.yml, whatever their groups. It needs at least
# three, and gives each NATS and the HTTP service. A later run also upgrades NATS: export the history first.
#   ansible-playbook --inventory inventory.ini --user root srpnode.yml history.yml
# The first run writes a password to nats.password beside this file. Keep it for later runs.
- name: Install or upgrade NATS
  hosts: all
  become: true
  vars:
    nats_release: forky
    older_releases: [bookworm, trixie]
    # Of the servers that have NATS already, one would get another version.
    is_upgrade: "{{ ansible_play_hosts | map('extract', hostvars, 'pending') | select('changed') | list | length > 0 }}"
  tasks:
    - name: Take NATS from Debian testing, because older ones lose confirmed events
      when: ansible_facts.distribution_release in older_releases
      block:
        - name: Find the mirror of Debian
          ansible.builtin.command: >-
            apt-get indextargets --format '$(REPO_URI)'
            'Created-By: Packages' 'Label: Debian' 'Codename: {{ ansible_facts.distribution_release }}'
          register: mirrors
          changed_when: false
          check_mode: false

        - name: Take no other package from there
          ansible.builtin.copy:
            content: |
              Package: nats-server
              Pin: release n={{ nats_release }}
              Pin-Priority: 600

              Package: *
              Pin: release n={{ nats_release }}
              Pin-Priority: -1
            dest: /etc/apt/preferences.d/srpnode-nats
            mode: "0644"

        # apt verifies Debian's signature of the index, and with it the checksum of the package.
        - name: Add Debian testing
          ansible.builtin.copy:
            content: "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {{ mirrors.stdout_lines[0] | default('http://deb.debian.org/debian') }} {{ nats_release }} main\n"
            dest: /etc/apt/sources.list.d/srpnode-nats.list
            mode: "0644"

    - name: Remove that source after an upgrade of Debian
      when: ansible_facts.distribution_release not in older_releases
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: [/etc/apt/sources.list.d/srpnode-nats.list, /etc/apt/preferences.d/srpnode-nats]

    - name: Install the HTTP service
      ansible.builtin.apt:
        name: srpnode-web
        update_cache: true

    - name: Find out whether NATS is installed
      ansible.builtin.stat:
        path: /usr/sbin/nats-server
      register: installed

    - name: Find out whether there is a newer one
      when: installed.stat.exists
      ansible.builtin.apt:
        name: nats-server
        state: latest
        allow_change_held_packages: true
      check_mode: true
      register: pending

    # Versions decide differently which of two concurrent writes to refuse. Replicas of different
    # versions then diverge, so two versions must never run together.
    - name: Stop the old NATS on all servers
      when: is_upgrade
      any_errors_fatal: true
      block:
        - name: Require all servers
          ansible.builtin.assert:
            that: ansible_play_hosts | length == groups['all'] | length
            fail_msg: NATS must be upgraded on all servers at once. Run the playbook for all of them.

        - name: Stop the writes; clients queue their events meanwhile
          ansible.builtin.service:
            name: srpnode-http
            state: stopped

        - name: Let the replicas apply the last writes
          ansible.builtin.wait_for:
            timeout: 5

        - name: Stop NATS
          when: installed.stat.exists
          ansible.builtin.service:
            name: nats-server
            state: stopped
      always:
        - name: Serve URLs again
          ansible.builtin.service:
            name: srpnode-http
            state: started

    - name: Install the newest NATS
      ansible.builtin.apt:
        name: nats-server
        state: latest
        allow_change_held_packages: true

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

    - name: Find out whether NATS has history already
      ansible.builtin.stat:
        path: /var/lib/nats/jetstream/$G/streams
      register: streams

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
          jetstream { store_dir: "/var/lib/nats", max_file_store: {{ disk.stdout_lines[1] | int * 3 // 4 }}MB }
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
