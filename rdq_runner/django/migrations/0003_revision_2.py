from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0002_version_0_2_1"),)
    operations = (InstallSchema(2),)
