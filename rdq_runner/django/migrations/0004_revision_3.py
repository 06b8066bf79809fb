from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0003_revision_2"),)
    operations = (InstallSchema(3),)
